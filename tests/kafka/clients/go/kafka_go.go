package main

import (
	"context"
	"crypto/tls"
	"fmt"

	"github.com/segmentio/kafka-go"
	"github.com/segmentio/kafka-go/sasl/plain"
)

func kafkaGoDialer() *kafka.Dialer {
	dialer := *kafka.DefaultDialer
	if password != "" {
		dialer.TLS = &tls.Config{}
		dialer.SASLMechanism = plain.Mechanism{Username: "admin", Password: password}
	}
	return &dialer
}

// The quick start dials the leader of a topic that may not exist yet. Programs then use a Writer.
func kafkaGoProduce(brokers []string, topic string, values []string) error {
	dialer := kafkaGoDialer()
	connection, err := dialer.DialLeader(context.Background(), "tcp", brokers[0], topic, 0)
	if err != nil {
		return err
	}
	defer connection.Close()
	if _, err := connection.WriteMessages(kafka.Message{Value: []byte(values[0])}); err != nil {
		return err
	}
	writer := &kafka.Writer{Addr: kafka.TCP(brokers...), Topic: topic, RequiredAcks: kafka.RequireAll}
	writer.Transport = &kafka.Transport{TLS: dialer.TLS, SASL: dialer.SASLMechanism}
	defer writer.Close()
	var messages []kafka.Message
	for _, value := range values[1:] {
		messages = append(messages, kafka.Message{Value: []byte(value)})
	}
	return writer.WriteMessages(context.Background(), messages...)
}

func kafkaGoConsume(ctx context.Context, brokers []string, topic, group string) error {
	reader := kafka.NewReader(kafka.ReaderConfig{
		Brokers: brokers, Topic: topic, GroupID: group, Dialer: kafkaGoDialer(),
	})
	defer reader.Close()
	for {
		message, err := reader.FetchMessage(ctx)
		if ctx.Err() != nil {
			return nil
		} else if err != nil {
			return err
		}
		if err := reader.CommitMessages(context.Background(), message); err != nil {
			return err
		}
		fmt.Println(string(message.Value))
	}
}
