// Runs kafka-go or sarama. ../../test_client_libraries.py describes the commands, which follow the
// name of the library.
package main

import (
	"context"
	"io"
	"log"
	"os"
	"strings"
)

var password = os.Getenv("PASSWORD")

type library struct {
	produce func(brokers []string, topic string, values []string) error
	consume func(ctx context.Context, brokers []string, topic, group string) error
}

var libraries = map[string]library{
	"kafka-go": {kafkaGoProduce, kafkaGoConsume},
	"sarama":   {saramaProduce, saramaConsume},
}

func main() {
	chosen, command := libraries[os.Args[1]], os.Args[2]
	brokers, topic, rest := strings.Split(os.Args[3], ","), os.Args[4], os.Args[5:]
	var err error
	if command == "produce" {
		err = chosen.produce(brokers, topic, rest)
	} else {
		ctx, cancel := context.WithCancel(context.Background())
		go func() {
			io.Copy(io.Discard, os.Stdin)
			cancel()
		}()
		err = chosen.consume(ctx, brokers, topic, rest[0])
	}
	if err != nil {
		log.Fatal(err)
	}
}
