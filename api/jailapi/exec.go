package jailapi

import (
	"encoding/binary"
	"fmt"
	"io"
	"sync"
)

// Exec is the request of ExecJail. It has the headers "Connection: Upgrade" and "Upgrade:
// keel-exec".
type Exec struct {
	// Command is empty for the own command of a jail on standby.
	Command  []string  `json:"command" yaml:"command"`
	Terminal *Terminal `json:"terminal,omitempty" yaml:"terminal,omitempty"` // nil: the command gets no terminal
	// User is USER[:GROUP] of the jail, by name or ID. Default: that of the jail's command.
	User string `json:"user,omitempty" yaml:"user,omitempty"`
	// Env has further variables, as NAME=VALUE.
	Env []string `json:"env,omitempty" yaml:"env,omitempty"`
	// Dir is the working directory. Default: that of the jail's command.
	Dir string `json:"dir,omitempty" yaml:"dir,omitempty"`
}

// Protocol is the value of the header Upgrade.
const Protocol = "keel-exec"

// Terminal describes the client's terminal.
type Terminal struct {
	Type    string `json:"type" yaml:"type"` // $TERM
	Rows    int    `json:"rows" yaml:"rows"`
	Columns int    `json:"columns" yaml:"columns"`
}

// A FrameType identifies the payload of a frame.
type FrameType byte

// The frames. The client sends Stdin and Resize. The agent sends Stdout, Stderr and at last
// Exited or Failed. If the client closes the connection earlier, the agent exits the command.
const (
	Stdin  FrameType = 'i' // input; an empty frame ends it
	Resize FrameType = 'w' // new size of the terminal: "ROWS COLUMNS"
	Stdout FrameType = 'o' // with a terminal: all output
	Stderr FrameType = 'e'
	Exited FrameType = 'x' // the exit code as a decimal number; 128 and the signal after a signal
	Failed FrameType = 'f' // why the command did not run or was lost
)

// maxFrame is the maximum size of the data in a frame.
const maxFrame = 32 << 10

// Frames sends and receives the frames of a connection: the type, the size of the data as
// four bytes in big-endian order, and the data.
type Frames struct {
	r  io.Reader
	mu sync.Mutex
	w  io.Writer
}

// NewFrames returns the frames of a connection.
func NewFrames(r io.Reader, w io.Writer) *Frames { return &Frames{r: r, w: w} }

// Receive returns the next frame. io.EOF: the connection was closed between two frames.
func (f *Frames) Receive() (t FrameType, data []byte, err error) {
	var head [5]byte
	if _, err := io.ReadFull(f.r, head[:]); err != nil {
		return 0, nil, err
	}

	size := binary.BigEndian.Uint32(head[1:])
	if size > maxFrame {
		return 0, nil, fmt.Errorf("receive frame: %d bytes, at most %d are allowed", size, maxFrame)
	}

	data = make([]byte, size)
	if _, err := io.ReadFull(f.r, data); err != nil {
		return 0, nil, fmt.Errorf("receive frame: %w", io.ErrUnexpectedEOF)
	}

	return FrameType(head[0]), data, nil
}

// Send sends one frame, or several if data is large. It is safe for concurrent use.
func (f *Frames) Send(t FrameType, data []byte) error {
	f.mu.Lock()
	defer f.mu.Unlock()

	for {
		part := data[:min(len(data), maxFrame)]
		frame := binary.BigEndian.AppendUint32([]byte{byte(t)}, uint32(len(part)))
		if _, err := f.w.Write(append(frame, part...)); err != nil {
			return err
		}

		data = data[len(part):]
		if len(data) == 0 {
			return nil
		}
	}
}

// Writer returns a writer that sends what is written as frames of type t.
func (f *Frames) Writer(t FrameType) io.Writer { return frameWriter{f, t} }

type frameWriter struct {
	frames *Frames
	t      FrameType
}

func (w frameWriter) Write(p []byte) (int, error) {
	if len(p) == 0 {
		return 0, nil // an empty frame would end the input
	}

	if err := w.frames.Send(w.t, p); err != nil {
		return 0, err
	}

	return len(p), nil
}
