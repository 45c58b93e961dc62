// Package notify delivers Monit's alerts by email, webhook, ntfy and Telegram.
//
// During an apply, package converge calls [Render] to store the spec's channels as [Settings] in [SettingsFile]. When a
// check fails or recovers, Monit runs "keel notify", which passes those settings and a [Message] to a [Sender].
package notify

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"mime"
	"net"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	apispec "github.com/tlspu/keel/api/appliance"
	"github.com/tlspu/keel/core/command"
)

// SettingsFile holds the notification channels. Only root may read it.
const SettingsFile = "/etc/keel/monitor.json"

// Marker is text that appears in every SettingsFile that Keel wrote. It distinguishes Keel's file from a file that
// someone else created.
const Marker = `"written_by": "keel`

// timeout limits the delivery of one alert. All channels are tried concurrently, so each has the full time.
const timeout = 20 * time.Second

// Settings lists the channels to which keel notify sends alerts, and is stored in SettingsFile. It contains the paths
// of token files, but never a token itself.
type Settings struct {
	Address   string   `json:"address,omitempty"`
	Details   bool     `json:"details"`
	Email     bool     `json:"email"`
	Host      string   `json:"host,omitempty"`
	Ntfy      *Channel `json:"ntfy,omitempty"`
	Telegram  *Channel `json:"telegram,omitempty"`
	Webhook   *Channel `json:"webhook,omitempty"`
	WrittenBy string   `json:"written_by"`
}

// A Channel is a destination that receives alerts over HTTP: a webhook, ntfy or Telegram.
type Channel struct {
	ChatID    string `json:"chat_id,omitempty"`
	TokenFile string `json:"token_file,omitempty"`
	URL       string `json:"url,omitempty"`
	URLFile   string `json:"url_file,omitempty"`
}

// SecretFiles returns the paths of the files that contain the channels' tokens and URLs.
func (s Settings) SecretFiles() (files []string) {
	for _, c := range []*Channel{s.Ntfy, s.Telegram, s.Webhook} {
		if c != nil {
			files = append(files, c.TokenFile, c.URLFile)
		}
	}

	return slices.DeleteFunc(files, func(file string) bool { return file == "" })
}

// Render returns the notification settings of a spec as the JSON text to store in SettingsFile.
func Render(spec *apispec.Spec) string {
	channel := func(name string) *Channel {
		text := func(keys ...string) string {
			return spec.Text(append([]string{"monitor", "notify", name}, keys...)...)
		}

		if !spec.Has("monitor", "notify", name) {
			return nil
		}

		return &Channel{
			ChatID:    text("chat_id"),
			TokenFile: text("token", "file"),
			URL:       text("url"),
			URLFile:   text("url", "file"),
		}
	}

	settings := Settings{
		Address:   cmp.Or(spec.StaticAddress("ipv6"), spec.StaticAddress("ipv4")),
		Details:   spec.Bool("monitor", "notify", "details"),
		Email:     spec.Bool("monitor", "notify", "email"),
		Host:      cmp.Or(spec.Text("instance", "fqdn"), spec.Text("instance", "hostname")),
		Ntfy:      channel("ntfy"),
		Telegram:  channel("telegram"),
		Webhook:   channel("webhook"),
		WrittenBy: "keel",
	}

	text, _ := json.MarshalIndent(settings, "", "  ") // strings and booleans always encode
	return string(text) + "\n"
}

// Suffices reports whether current, the content of SettingsFile, is close enough to want that the
// file need not be rewritten. It may lack the host's address, name or domain, which only label
// messages.
func Suffices(current, want string) bool {
	// keel inspect adds those values to the spec that it generates, and applying that spec should
	// not rewrite the file.
	var have, next Settings
	if json.Unmarshal([]byte(current), &have) != nil || json.Unmarshal([]byte(want), &next) != nil {
		return false
	}

	if have.Address == "" {
		next.Address = ""
	}
	if have.Host == "" || strings.HasPrefix(next.Host, have.Host+".") {
		next.Host = have.Host
	}

	return reflect.DeepEqual(have, next)
}

// A Message is one alert. Webhooks receive it as JSON.
type Message struct {
	Host  string `json:"host"`
	Level string `json:"level"`
	Check string `json:"check"`
	Title string `json:"title"`
	Text  string `json:"text"`
}

// A Sender delivers alerts to the configured channels.
type Sender struct {
	Run        command.Runner
	Transport  http.RoundTripper
	ReadSecret func(file string) (string, error)
	// Sandboxed is set if Keel runs inside a hardened systemd unit, such as Monit's unit on Debian 13. In such a unit,
	// sendmail can neither switch to its group nor write to the mail queue, so the Sender runs sendmail in a separate
	// unit with systemd-run.
	Sandboxed bool
}

// Send delivers a message to all channels concurrently. The result maps the name of each configured channel to its
// error, or to nil if the delivery succeeded. Errors never contain a URL or a token.
func (s Sender) Send(ctx context.Context, to Settings, m Message) map[string]error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	channels := map[string]*Channel{"ntfy": to.Ntfy, "telegram": to.Telegram, "webhook": to.Webhook}
	var mu sync.Mutex
	var wg sync.WaitGroup
	results := map[string]error{}

	record := func(name string, err error) {
		mu.Lock()
		defer mu.Unlock()
		results[name] = err
	}

	if to.Email {
		wg.Go(func() { record("email", s.mail(ctx, m)) })
	}

	for name, c := range channels {
		if c != nil {
			wg.Go(func() { record(name, s.post(ctx, name, *c, m)) })
		}
	}

	wg.Wait()
	return results
}

// mail sends m to root with sendmail. The spec's security.alerts sets root's alias, and thereby the actual recipient.
func (s Sender) mail(ctx context.Context, m Message) error {
	text := fmt.Sprintf(
		"To: root\nSubject: %s\nAuto-Submitted: auto-generated\nContent-Type: text/plain; charset=utf-8\n\n%s\n",
		mime.QEncoding.Encode("utf-8", m.Title), m.Text)

	var argv []string
	if s.Sandboxed {
		argv = []string{
			"systemd-run", "--quiet", "--pipe", "--collect",
			// Exim delivers the mail in a child process that outlives sendmail, so the unit must wait for the child.
			"--property=ExitType=cgroup",
			// Postfix's sendmail waits forever if the queue is broken.
			"--property=RuntimeMaxSec=" + timeout.String(),
		}
	}

	argv = append(argv, "/usr/sbin/sendmail", "-i", "root")

	_, err := s.Run.Run(ctx, command.Cmd{Argv: argv, Stdin: []byte(text)})
	return err
}

func (s Sender) post(ctx context.Context, name string, c Channel, m Message) (err error) {
	token := ""
	if c.TokenFile != "" {
		token, err = s.ReadSecret(c.TokenFile)
		if err != nil {
			return err
		}
	}

	if c.URLFile != "" {
		c.URL, err = s.ReadSecret(c.URLFile)
		if err != nil {
			return err
		}
	}

	header := http.Header{"Content-Type": {"application/json"}}
	var body []byte
	switch name {
	case "telegram":
		c.URL = "https://api.telegram.org/bot" + token + "/sendMessage"
		body, _ = json.Marshal(map[string]string{"chat_id": c.ChatID, "text": m.Text})
	case "ntfy":
		priorities := map[string]string{"critical": "urgent", "warn": "high", "recovery": "default"}
		body = []byte(m.Text)

		header = http.Header{"Title": {m.Title}, "Priority": {priorities[m.Level]}}
		if token != "" {
			header.Set("Authorization", "Bearer "+token)
		}
	default:
		body, _ = json.Marshal(m)
	}

	return s.deliver(ctx, c.URL, header, body)
}

// deliver sends a POST request. Its errors do not contain the URL, which may be a credential.
func (s Sender) deliver(ctx context.Context, url string, header http.Header, body []byte) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body))
	confidential := err == nil && (request.URL.Scheme == "https" || net.ParseIP(request.URL.Hostname()).IsLoopback())
	if !confidential {
		return errors.New("the URL must be a valid https URL, or an http URL with a loopback address")
	}

	request.Header = header

	// Use the transport directly. Unlike an http.Client, a transport does not follow redirects, and does not include
	// the URL in its errors.
	response, err := s.Transport.RoundTrip(request)
	if err != nil {
		hostname := cmp.Or(request.URL.Hostname(), url)
		return errors.New(strings.ReplaceAll(err.Error(), hostname, "HOST"))
	}

	_ = response.Body.Close()

	if response.StatusCode/100 != 2 {
		return fmt.Errorf("the server responded with status %d", response.StatusCode)
	}

	return nil
}
