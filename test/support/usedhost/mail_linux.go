package usedhost

import (
	"context"
	"fmt"
	"net"
	"net/smtp"
	"net/textproto"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tlspu/keel/core/wait"
	"github.com/tlspu/keel/test/support/machine"
)

// SendMail sends a message to the host of the overlay Mail, and waits until it is in carol's mailbox.
// It returns the subject.
func (o *Observer) SendMail(ctx context.Context, h *machine.Host, to string) (subject string, err error) {
	o.count++
	subject = fmt.Sprintf("Subject: message %d.", o.count)

	if err := o.submit(ctx, to, subject); err != nil {
		return subject, fmt.Errorf("send mail to %s: %w", to, err)
	}

	return subject, await(ctx, "mail to "+to+" reaches carol", func() bool {
		mailbox, _ := os.ReadFile(h.Root() + "/var/mail/carol") // missing until the first message
		return strings.Contains(string(mailbox), subject)
	})
}

func (o *Observer) submit(ctx context.Context, to, subject string) error {
	conn, err := o.Dial(ctx, 25)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()

	_ = conn.SetDeadline(time.Now().Add(replyTimeout))

	client, err := smtp.NewClient(conn, HostAddress)
	if err != nil {
		return err
	}

	if err := client.Mail("observer@example.net"); err != nil {
		return err
	}

	if err := client.Rcpt(to); err != nil {
		return err
	}

	body, err := client.Data()
	if err != nil {
		return err
	}

	_, _ = fmt.Fprintf(body, "%s\r\n\r\nHello.\r\n", subject) // Close reports the error
	return body.Close()
}

// AwaitRelayed waits until the host has sent a message with a text to an address on another machine.
func (o *Observer) AwaitRelayed(ctx context.Context, to, text string) error {
	return await(ctx, fmt.Sprintf("%q reaches %s", text, to), func() bool { return o.Relayed(to, text) > 0 })
}

// Relayed counts the messages with a text that the host has sent to an address on another machine.
func (o *Observer) Relayed(to, text string) (count int) {
	o.relay.mu.Lock()
	defer o.relay.mu.Unlock()

	for _, message := range o.relay.messages {
		if strings.Contains(message, "RCPT TO:<"+to+">") && strings.Contains(message, text) {
			count++
		}
	}

	return count
}

func await(ctx context.Context, what string, done func() bool) error {
	ctx, cancel := context.WithTimeout(ctx, replyTimeout)
	defer cancel()

	err := wait.Poll{Interval: 20 * time.Millisecond}.Until(ctx, func() (bool, error) { return done(), nil })
	if err != nil {
		return fmt.Errorf("wait until %s: %w", what, err)
	}

	return nil
}

// A relay is a mail server that accepts everything.
type relay struct {
	mu       sync.Mutex
	messages []string // each with its envelope
}

func startRelay(t testing.TB, sw *machine.Switch) *relay {
	t.Helper()

	listener, err := sw.Listen(ObserverAddress + ":25")
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { _ = listener.Close() })

	r := &relay{}

	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}

			go r.serve(conn)
		}
	}()

	return r
}

func (r *relay) serve(conn net.Conn) {
	text := textproto.NewConn(conn)
	defer func() { _ = text.Close() }()

	envelope := ""
	reply := "220 relay"

	for text.PrintfLine("%s", reply) == nil {
		line, err := text.ReadLine()
		if err != nil || line == "QUIT" {
			return
		}

		reply = "250 ok"
		envelope += line + "\n"

		if line == "DATA" {
			_ = text.PrintfLine("354 go on") // a lost connection ends the loop
			body, _ := text.ReadDotBytes()

			r.mu.Lock()
			r.messages = append(r.messages, envelope+string(body))
			r.mu.Unlock()

			envelope = ""
		}
	}
}
