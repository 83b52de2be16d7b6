// This program relays MQTT 3.1.1 messages from publishers to their subscribers, and prints its
// figures as JSON. It builds its own packets and answers each read with one write, because a client
// library would cost more CPU time than the servers that it measures.
package main

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"flag"
	"io"
	"log"
	"net"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	connect, connack, subscribe, suback      = 0x10, 0x20, 0x82, 0x90
	publish, puback, pubrec, pubrel, pubcomp = 0x30, 0x40, 0x50, 0x62, 0x70
	// With these sizes every packet has less than 128 bytes, so its length takes one byte.
	bodyBytes, nameBytes = 100, 8
	idOffset             = 4 + nameBytes
)

var (
	addresses = flag.String("addresses", "", "The nodes' addresses, separated by commas.")
	qos       = flag.Int("qos", 0, "The QoS of messages and subscriptions.")
	pairCount = flag.Int("pairs", 1, "The number of publishers, each with its own subscriber.")
	messages  = flag.Int64("messages", 1, "The number of messages of all publishers together.")
	window    = flag.Int64("window", 1, "The number of messages that a publisher keeps under way.")
	pause     = flag.Duration("pause", 0, "Time single messages instead, with this pause before each.")
	startTime = time.Now()
)

// A pair is a publisher and its subscriber, both with clean sessions.
type pair struct {
	publisher           net.Conn
	message             []byte
	sent                int64
	confirmed, received atomic.Int64
	lastArrival         atomic.Int64 // This is in nanoseconds since startTime.
	progress            chan struct{}
}

func must[T any](result T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return result
}

func packet(firstByte byte, fields ...[]byte) []byte {
	content := slices.Concat(fields...)
	return append([]byte{firstByte, byte(len(content))}, content...)
}

func randomName() []byte {
	return append([]byte{0, nameBytes}, rand.Text()[:nameBytes]...)
}

func call(connection net.Conn, request, expected []byte) {
	must(connection.Write(request))
	answer := make([]byte, len(expected))
	must(io.ReadFull(connection, answer))
	if !bytes.Equal(answer, expected) {
		log.Fatalf("The server answered %x instead of %x.", answer, expected)
	}
}

func dial(address string) net.Conn {
	connection := must(net.Dial("tcp", address))
	request := packet(connect, []byte("\x00\x04MQTT\x04\x02\x00\x00"), randomName())
	call(connection, request, []byte{connack, 2, 0, 0})
	return connection
}

func newPair(publisherAddress, subscriberAddress string) *pair {
	topic, id, level := randomName(), []byte{0, 1}, []byte{byte(*qos)}
	subscriber := dial(subscriberAddress)
	call(subscriber, packet(subscribe, id, topic, level), packet(suback, id, level))
	if *qos == 0 {
		id = nil
	}
	p := &pair{
		publisher: dial(publisherAddress),
		message:   packet(publish|byte(*qos)<<1, topic, id, make([]byte, bodyBytes)),
		progress:  make(chan struct{}, 1),
	}
	go p.answer(p.publisher)
	go p.answer(subscriber)
	return p
}

// answer counts and acknowledges the packets that arrive on one of the pair's connections.
func (p *pair) answer(connection net.Conn) {
	buffer, filled, replies := make([]byte, 1<<16), 0, []byte{}
	for {
		filled += must(connection.Read(buffer[filled:]))
		arrival, rest := time.Since(startTime), buffer[:filled]
		for ; len(rest) > 1 && len(rest) >= 2+int(rest[1]); rest = rest[2+int(rest[1]):] {
			switch rest[0] {
			case p.message[0]:
				p.lastArrival.Store(int64(arrival))
				p.received.Add(1)
				if *qos > 0 {
					kind := [...]byte{1: puback, 2: pubrec}[*qos]
					replies = append(replies, kind, 2, rest[idOffset], rest[idOffset+1])
				}
			case puback, pubcomp:
				p.confirmed.Add(1)
			case pubrec:
				replies = append(replies, pubrel, 2, rest[2], rest[3])
			case pubrel:
				replies = append(replies, pubcomp, 2, rest[2], rest[3])
			default:
				log.Fatalf("The server sent an unexpected packet that begins with %x.", rest[:2])
			}
		}
		filled = copy(buffer, rest)
		if len(replies) > 0 {
			must(connection.Write(replies))
			replies = replies[:0]
		}
		select {
		case p.progress <- struct{}{}:
		default:
		}
	}
}

// relay publishes this many messages, and returns when all are confirmed and have arrived.
func (p *pair) relay(count int64) {
	var batch []byte
	for done, end := p.sent, p.sent+count; done < end; {
		for batch = batch[:0]; p.sent < min(done+*window, end); p.sent++ {
			batch = append(batch, p.message...)
			if *qos > 0 {
				id, field := p.sent%65535+1, batch[len(batch)-bodyBytes-2:]
				field[0], field[1] = byte(id>>8), byte(id)
			}
		}
		if len(batch) > 0 {
			must(p.publisher.Write(batch))
		}
		<-p.progress
		if done = p.received.Load(); done > p.sent {
			log.Fatalf("%d messages arrived, but only %d were sent.", done, p.sent)
		}
		if *qos > 0 {
			done = min(done, p.confirmed.Load())
		}
	}
}

func rate(pairs []*pair) map[string]float64 {
	var publishers sync.WaitGroup
	begin := time.Now()
	for number, p := range pairs {
		publishers.Go(func() { p.relay((*messages + int64(number)) / int64(len(pairs))) })
	}
	publishers.Wait()
	return map[string]float64{"records_per_s": float64(*messages) / time.Since(begin).Seconds()}
}

func latency(pairs []*pair) map[string]float64 {
	timesMs := make([]float64, *messages)
	for number := range timesMs {
		time.Sleep(*pause)
		p, begin := pairs[number%len(pairs)], time.Since(startTime)
		p.relay(1)
		timesMs[number] = float64(p.lastArrival.Load()-int64(begin)) / 1e6
	}
	slices.Sort(timesMs)
	return map[string]float64{"p50_ms": timesMs[*messages/2], "p99_ms": timesMs[*messages*99/100]}
}

func main() {
	flag.Parse()
	runtime.GOMAXPROCS(1) // Further threads would spin, and take CPU time from the server.
	nodes, pairs := strings.Split(*addresses, ","), make([]*pair, *pairCount)
	for number := range pairs {
		pairs[number] = newPair(nodes[number%len(nodes)], nodes[(number+1)%len(nodes)])
	}
	measure := rate
	if *pause > 0 {
		measure = latency
	}
	must(os.Stdout.Write(must(json.Marshal(measure(pairs)))))
}
