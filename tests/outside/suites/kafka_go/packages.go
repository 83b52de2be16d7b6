// Package kafkagotests pins the packages whose tests suite.py runs.
package kafkagotests

import (
	_ "github.com/segmentio/kafka-go"
	_ "github.com/segmentio/kafka-go/compress"
	_ "github.com/segmentio/kafka-go/sasl"
	_ "github.com/segmentio/kafka-go/topics"
)
