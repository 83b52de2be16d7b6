// These scenarios use the parts of AMQP 1.0 that JMS hides. The arguments are the nodes' URLs.
package scenarios

import (
	"bytes"
	"context"
	"crypto/rand"
	"flag"
	"reflect"
	"testing"
	"time"

	"github.com/Azure/go-amqp"
)

var (
	wait    = flag.Duration("wait", time.Minute, "the time limit of a scenario")
	broker  = flag.String("broker", "", "the name of the broker")
	asQueue = []string{"queue"}
	asTopic = []string{"topic"}
)

type scenario struct {
	*testing.T
	ctx     context.Context
	name    string
	turn    int
	options amqp.ConnOptions
}

func begin(t *testing.T) *scenario {
	ctx, cancel := context.WithTimeout(t.Context(), *wait)
	t.Cleanup(cancel)
	return &scenario{t, ctx, rand.Text(), 0, amqp.ConnOptions{SASLType: amqp.SASLTypeAnonymous()}}
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func (s *scenario) equal(expected, actual any) {
	s.Helper()
	if !reflect.DeepEqual(expected, actual) {
		s.Errorf("Expected %#v, but got %#v.", expected, actual)
	}
}

// session connects to the next node.
func (s *scenario) session() *amqp.Session {
	s.turn++
	connection := must(amqp.Dial(s.ctx, flag.Arg(s.turn%flag.NArg()), &s.options))
	s.Cleanup(func() { connection.Close() })
	return must(connection.NewSession(s.ctx, nil))
}

func (s *scenario) sender(kind []string) *amqp.Sender {
	return must(s.session().NewSender(s.ctx, s.name, &amqp.SenderOptions{TargetCapabilities: kind}))
}

func (s *scenario) receiver(options amqp.ReceiverOptions) *amqp.Receiver {
	if options.SourceCapabilities == nil {
		options.SourceCapabilities = asQueue
	}
	return must(s.session().NewReceiver(s.ctx, s.name, &options))
}

func (s *scenario) send(bodies ...string) {
	sender := s.sender(asQueue)
	for _, body := range bodies {
		check(sender.Send(s.ctx, amqp.NewMessage([]byte(body)), nil))
	}
}

func (s *scenario) expect(receiver *amqp.Receiver, body string, failures uint32) *amqp.Message {
	s.Helper()
	got := must(receiver.Receive(s.ctx, nil))
	if got.Header == nil {
		got.Header = &amqp.MessageHeader{}
	}
	s.equal([]any{body, failures}, []any{string(got.GetData()), got.Header.DeliveryCount})
	return got
}

func TestEverySectionIsKept(t *testing.T) {
	s, now := begin(t), time.UnixMilli(1_700_000_000_123)
	s.options.MaxFrameSize = 512
	sender, receiver := s.sender(asQueue), s.receiver(amqp.ReceiverOptions{})
	for _, sent := range []*amqp.Message{
		{Data: [][]byte{bytes.Repeat([]byte("0123456"), 10_000)}},
		{Data: [][]byte{{1}, {2, 3}}},
		{Sequence: [][]any{{"a", int32(1)}, {true}}},
		{Value: map[string]any{"array": []int64{1, 2}, "list": []any{nil, uint16(2)}}},
		{Value: []byte{1}},
		{Value: "text", Footer: amqp.Annotations{"x-sum": "7"}},
	} {
		sent.Annotations = amqp.Annotations{"x-opt-note": int16(3)}
		sent.ApplicationProperties = map[string]any{
			"ubyte": uint8(200), "ulong": uint64(1 << 63), "uuid": amqp.UUID{1}, "time": now, "binary": []byte{255},
		}
		sent.Properties = &amqp.MessageProperties{
			MessageID: uint64(7), CorrelationID: amqp.UUID{2}, To: &s.name, Subject: new("subject"),
			ReplyTo: new("replies"), ContentType: new("a/b"), ContentEncoding: new("gzip"), CreationTime: &now,
			GroupID: new("g"), GroupSequence: new(uint32(1)), ReplyToGroupID: new("h"),
		}
		check(sender.Send(s.ctx, sent, nil))
		got, want := must(receiver.Receive(s.ctx, nil)), &amqp.Message{}
		check(want.UnmarshalBinary(must(sent.MarshalBinary())))
		s.equal([]any{want.Data, want.Sequence, want.Value, want.Footer}, []any{got.Data, got.Sequence, got.Value, got.Footer})
		s.equal(want.Properties, got.Properties)
		s.equal(want.ApplicationProperties, got.ApplicationProperties)
		s.equal(int16(3), got.Annotations["x-opt-note"])
		check(receiver.AcceptMessage(s.ctx, got))
	}
}

func TestAllFourOutcomes(t *testing.T) {
	s := begin(t)
	receiver := s.receiver(amqp.ReceiverOptions{})
	s.send("a")
	check(receiver.ReleaseMessage(s.ctx, s.expect(receiver, "a", 0)))
	check(receiver.ModifyMessage(s.ctx, s.expect(receiver, "a", 0), nil))
	check(receiver.ModifyMessage(s.ctx, s.expect(receiver, "a", 0), &amqp.ModifyMessageOptions{DeliveryFailed: true}))
	check(receiver.RejectMessage(s.ctx, s.expect(receiver, "a", 1), nil))
	s.send("b")
	check(receiver.AcceptMessage(s.ctx, s.expect(receiver, "b", 0)))
	check(receiver.Close(s.ctx))
	s.send("c")
	s.expect(s.receiver(amqp.ReceiverOptions{}), "c", 0)
}

func TestCreditLimitsDeliveriesAndCanBeDrained(t *testing.T) {
	s := begin(t)
	receiver := s.receiver(amqp.ReceiverOptions{Credit: -1})
	if *broker != "artemis" { // Artemis does not answer this library's request to drain.
		check(receiver.IssueCredit(5))
		s.send("a")
		s.expect(receiver, "a", 0)
		check(receiver.DrainCredit(s.ctx, nil))
	}
	s.send("b", "c")
	check(receiver.IssueCredit(1))
	s.expect(receiver, "b", 0)
	s.expect(s.receiver(amqp.ReceiverOptions{}), "c", 0)
}

func TestPresettledDeliveriesDoNotReturn(t *testing.T) {
	s := begin(t)
	s.send("a")
	receiver := s.receiver(amqp.ReceiverOptions{RequestedSenderSettleMode: amqp.SenderSettleModeSettled.Ptr()})
	s.expect(receiver, "a", 0)
	check(receiver.Close(s.ctx))
	s.send("b")
	s.expect(s.receiver(amqp.ReceiverOptions{}), "b", 0)
}

func TestSelectorOnATopic(t *testing.T) {
	s := begin(t)
	filters := []amqp.LinkFilter{amqp.NewSelectorFilter("color = 'red'")}
	receiver := s.receiver(amqp.ReceiverOptions{SourceCapabilities: asTopic, Filters: filters})
	for _, color := range []string{"blue", "red"} {
		message := amqp.NewMessage([]byte(color))
		message.ApplicationProperties = map[string]any{"color": color}
		check(s.sender(asTopic).Send(s.ctx, message, nil))
	}
	s.expect(receiver, "red", 0)
}

func TestADynamicReceiverGetsAnAddress(t *testing.T) {
	s := begin(t)
	receiver := must(s.session().NewReceiver(s.ctx, "", &amqp.ReceiverOptions{DynamicAddress: true}))
	s.name = receiver.Address()
	check(s.sender(nil).Send(s.ctx, amqp.NewMessage([]byte("a")), nil))
	s.expect(receiver, "a", 0)
}

func TestConnectingWithPlainAndWithoutSasl(t *testing.T) {
	s := begin(t)
	s.options.SASLType = amqp.SASLTypePlain("guest", "guest")
	s.send("a")
	s.options.SASLType = nil
	s.expect(s.receiver(amqp.ReceiverOptions{}), "a", 0)
}
