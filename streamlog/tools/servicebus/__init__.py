"""Creates the entities of Azure Service Bus from the Config.json of Microsoft's emulator."""
