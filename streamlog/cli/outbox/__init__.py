"""`streamlog outbox`: rows of a PostgreSQL table become records, each once (ADR 41)."""
