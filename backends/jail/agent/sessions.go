package agent

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/url"
	"strconv"
	"sync"
	"time"

	"gopkg.in/yaml.v3"

	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/supervisor"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/wait"
)

// sessionHandlers serves the endpoints that connect a client to a jail's processes: logs, exec and signal.
type sessionHandlers struct {
	log      *slog.Logger
	jails    jailHandlers
	drv      driver.Driver
	runs     *supervisor.Supervisor
	now      func() time.Time
	commands *sync.RWMutex // points to api.commands
}

// logs streams the output of a jail, only as fast as the client reads it.
func (h sessionHandlers) logs(ctx context.Context, w http.ResponseWriter, r *http.Request) error {
	name := r.PathValue("name")

	selection, err := parseSelection(r.URL.Query(), h.now())
	if err == nil {
		_, err = h.jails.known(name)
	}

	if err == nil {
		_, err = read(w, r)
	}

	if err != nil {
		return err
	}

	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	out := &stream{w, http.NewResponseController(w)}

	if r.URL.Query().Get("failedUpdate") == "true" {
		_, _ = out.Write([]byte(h.jails.manager.FailedOutput(name))) // the client may be gone

		return nil
	}

	_, err = out.Write(nil) // flush the headers

	reading, cancel := context.WithCancel(r.Context())
	defer cancel()
	defer context.AfterFunc(ctx, cancel)()

	if err == nil {
		err = h.runs.CopyOutput(reading, driver.JailName(name), out, selection)
	}
	if err != nil && r.Context().Err() == nil {
		h.log.Warn("cannot send the output of a jail", "target", name, "err", err)
	}
	if err != nil || ctx.Err() != nil {
		panic(http.ErrAbortHandler) // abort, so that the client sees that the output is incomplete
	}

	return nil
}

// parseSelection parses the query parameters of [jailapi.GetLogs]. The parameter since is either a time, or a duration
// that counts back from now.
func parseSelection(query url.Values, now time.Time) (s supervisor.Selection, err error) {
	s.Follow = query.Get("follow") == "true"
	s.Timestamps = query.Get("timestamps") == "true"

	s.Tail, err = strconv.Atoi(cmp.Or(query.Get("tail"), "-1"))
	if err != nil {
		return s, jailapi.Invalid.Errorf("tail must be a number of lines")
	}

	since := query.Get("since")
	if since == "" {
		return s, nil
	}

	if age, err := time.ParseDuration(since); err == nil && age >= 0 {
		s.Since = now.Add(-age)
		return s, nil
	}

	s.Since, err = time.Parse(time.RFC3339, since)
	if err != nil {
		const invalid = "since must be a duration such as 10m, or a time such as 2026-12-26T15:04:05Z"
		return s, jailapi.Invalid.Errorf(invalid)
	}

	return s, nil
}

// A stream is a response writer that flushes after every write.
type stream struct {
	http.ResponseWriter
	control *http.ResponseController
}

func (s *stream) Write(p []byte) (int, error) {
	n, err := s.ResponseWriter.Write(p)
	return n, errors.Join(err, s.control.Flush())
}

func (h sessionHandlers) signal(w http.ResponseWriter, r *http.Request) error {
	now, err := h.jails.known(r.PathValue("name"))
	if err != nil {
		return err
	}

	text := r.URL.Query().Get("signal")
	signal := command.SignalNumber(text)

	switch {
	case signal == 0:
		return jailapi.Invalid.Errorf("%s is not a signal: use a signal name such as SIGHUP", document.Quote(text))
	case h.drv.Signal == nil:
		return jailapi.NotImplemented.Errorf("a simulated jail has no process to signal")
	case !now.Running:
		return jailapi.Conflict.Errorf("jail %s is not running, it is %s", now.Name, now.Phase)
	}

	if err := h.drv.Signal(r.Context(), driver.JailName(now.Name), signal); err != nil {
		return err
	}

	return send(w, r, http.StatusOK, struct{}{})
}

// exec runs a command in a jail, and takes over the connection to carry the command's input and output. It returns when
// the command exits, the client disconnects or ctx is done.
func (h sessionHandlers) exec(ctx context.Context, w http.ResponseWriter, r *http.Request) error {
	h.commands.RLock()
	defer h.commands.RUnlock()

	request, err := h.readExec(w, r)
	if err != nil {
		return err
	}

	conn, buf, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return err
	}
	defer conn.Close() //nolint:errcheck // everything was sent
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()

	_, err = fmt.Fprintf(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: %s\r\n\r\n",
		jailapi.Protocol)
	if err != nil {
		return nil // the client is gone
	}

	frames := jailapi.NewFrames(buf, conn)
	status, err := h.attach(ctx, frames, r.PathValue("name"), request)
	if err != nil {
		_ = frames.Send(jailapi.Failed, []byte(err.Error()))
		return nil
	}

	_ = frames.Send(jailapi.Exited, []byte(strconv.Itoa(status)))

	return nil
}

// readExec parses and validates an exec request. The jail must be running or crashing; see isCrashing.
func (h sessionHandlers) readExec(w http.ResponseWriter, r *http.Request) (*jailapi.Exec, error) {
	now, err := h.jails.known(r.PathValue("name"))
	if err != nil {
		return nil, err
	}

	text, err := read(w, r)
	if err != nil {
		return nil, err
	}

	request := new(jailapi.Exec)
	err = yaml.Unmarshal(text, request)

	isOnStandby := now.Record.Spec != nil && now.Record.Spec.Spec.Standby

	switch {
	case err != nil:
		return nil, jailapi.Invalid.Errorf("%v", err)
	case len(request.Command) == 0 && !isOnStandby, len(request.Command) > 0 && request.Command[0] == "":
		return nil, jailapi.Invalid.Errorf("command: specify the command to run")
	case r.Header.Get("Upgrade") != jailapi.Protocol:
		return nil, jailapi.Invalid.Errorf("the request lacks the header Upgrade: %s", jailapi.Protocol)
	case !now.Running && !h.isCrashing(now):
		return nil, jailapi.Conflict.Errorf("jail %s is not running, it is %s: see keel get jails %s",
			now.Name, now.Phase, now.Name)
	}

	return request, nil
}

// crashWindow is how long a restarted command is still considered to be crashing, unless it becomes ready sooner.
const crashWindow = time.Minute

// isCrashing reports whether a jail is in a crash loop. Such a jail is not ready, and its command has exited before. In
// addition, the command is either waiting for its restart or was restarted less than crashWindow ago.
func (h sessionHandlers) isCrashing(status *jailapi.JailStatus) bool {
	if status == nil || status.LastExit == nil || status.Ready {
		return false
	}

	startedRecently := status.StartedAt != nil && h.now().Sub(*status.StartedAt) < crashWindow

	return status.Phase == jailapi.BackOff || startedRecently
}

// attach runs the command in the jail, connects its standard streams to the client's frames, and returns its exit
// status.
func (h sessionHandlers) attach(ctx context.Context, frames *jailapi.Frames, name string, request *jailapi.Exec) (int, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	in, typed := io.Pipe()
	streams := command.Streams{In: in, Out: frames.Writer(jailapi.Stdout), Err: frames.Writer(jailapi.Stderr)}
	sizes := make(chan command.Size, 1)
	cmd := h.jails.manager.Command(name, request.Command)
	cmd.User = cmp.Or(request.User, cmd.User)
	cmd.Dir = cmp.Or(request.Dir, cmd.Dir)
	cmd.Env = append(cmd.Env, request.Env...)
	cmd.Apart = h.isCrashing(h.jails.find(name))

	if t := request.Terminal; t != nil {
		streams.Terminal = sizes
		cmd.Terminal = t.Type
		sizes <- command.Size{Rows: uint16(t.Rows), Columns: uint16(t.Columns)}
	}

	go func() {
		defer cancel()
		_ = typed.CloseWithError(receive(frames, typed, sizes))
	}()
	defer in.Close() //nolint:errcheck // unblocks receive if it is waiting for the command to read

	go func() {
		defer cancel()
		keepAlive(ctx, frames)
	}()

	return h.drv.Jails.Exec(ctx, driver.JailName(name), cmd, streams)
}

// receive reads the client's frames until the connection closes. It writes the client's input to the pipe, and sends
// changes of the terminal's size to the channel.
func receive(frames *jailapi.Frames, typed *io.PipeWriter, sizes chan command.Size) error {
	for {
		kind, data, err := frames.Receive()
		if err != nil {
			return err
		}

		switch kind {
		case jailapi.Stdin:
			if len(data) == 0 {
				_ = typed.Close()
			} else if _, err := typed.Write(data); err != nil {
				continue // the command no longer reads its input
			}
		case jailapi.Resize:
			var size command.Size
			if _, err := fmt.Fscan(bytes.NewReader(data), &size.Rows, &size.Columns); err != nil {
				return fmt.Errorf("size of the terminal: %w", err)
			}

			select { // drop an unread size, because only the newest matters
			case <-sizes:
			default:
			}

			sizes <- size
		}
	}
}

const keepAliveInterval = 2 * time.Second

// keepAlive sends empty frames until ctx is done or a write fails, which means that the client has disconnected.
// [receive] cannot detect a disconnect while it is blocked on a command that does not read its input.
func keepAlive(ctx context.Context, frames *jailapi.Frames) {
	for wait.Sleep(ctx, keepAliveInterval) == nil {
		if frames.Send(jailapi.Stdout, nil) != nil {
			return
		}
	}
}
