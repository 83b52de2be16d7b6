package main

import (
	"context"
	"fmt"

	"github.com/IBM/sarama"
)

func saramaConfig() *sarama.Config {
	config := sarama.NewConfig()
	config.Producer.Return.Successes = true
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	if password != "" {
		config.Net.TLS.Enable, config.Net.SASL.Enable = true, true
		config.Net.SASL.User, config.Net.SASL.Password = "admin", password
	}
	return config
}

func saramaProduce(brokers []string, topic string, values []string) error {
	producer, err := sarama.NewSyncProducer(brokers, saramaConfig())
	if err != nil {
		return err
	}
	defer producer.Close()
	for _, value := range values {
		message := &sarama.ProducerMessage{Topic: topic, Value: sarama.StringEncoder(value)}
		if _, _, err := producer.SendMessage(message); err != nil {
			return err
		}
	}
	return nil
}

func saramaConsume(ctx context.Context, brokers []string, topic, group string) error {
	member, err := sarama.NewConsumerGroup(brokers, group, saramaConfig())
	if err != nil {
		return err
	}
	defer member.Close()
	for ctx.Err() == nil { // Each rebalance ends a call.
		if err := member.Consume(ctx, []string{topic}, printer{}); err != nil && ctx.Err() == nil {
			return err
		}
	}
	return nil
}

type printer struct{}

func (printer) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (printer) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (printer) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for message := range claim.Messages() {
		session.MarkMessage(message, "")
		fmt.Println(string(message.Value))
	}
	return nil
}
