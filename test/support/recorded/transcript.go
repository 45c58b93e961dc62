package recorded

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/tlspu/keel/core/command"
)

// A Recorder runs commands on a real machine and records them:
//
//	$ dpkg-query -W tool
//	| tool 1.0
//	$ dpkg-query -W "no tool"
//	= 1
//	! dpkg-query: no packages found matching no tool
//	$ zypper addlock tool
//	@ /etc/zypp/locks
//	+ solvable_name: tool
//
// A command is followed by its standard output. If the exit code is not 0, the code and
// standard error follow, and then the files that it changed. A Recorder is not safe for
// concurrent use.
type Recorder struct {
	Next command.Runner
	// Files are paths below Root whose content is recorded when it changes.
	Root  string
	Files []string
	// Keep, if set, selects the lines of standard output to record, without those that
	// are specific to a machine.
	Keep func(argv []string, line string) bool
	// Transcript is the record, for Script.
	Transcript strings.Builder

	files map[string]string // their last content
}

// Run runs a command.
func (r *Recorder) Run(ctx context.Context, c command.Cmd) ([]byte, error) {
	out, err := r.Next.Run(ctx, c)

	record := func(mark, text string) {
		for line := range strings.Lines(text) {
			if mark != "|" || r.Keep == nil || r.Keep(c.Argv, line) {
				r.Transcript.WriteString(mark + " " + strings.TrimSuffix(line, "\n") + "\n")
			}
		}
	}

	words := make([]string, len(c.Argv))
	for i, word := range c.Argv {
		words[i] = word
		if word == "" || strings.ContainsAny(word, " \t\n\"") {
			words[i] = strconv.Quote(word)
		}
	}

	record("$", strings.Join(words, " "))
	record("|", string(out))

	if exit, ok := errors.AsType[*command.ExitError](err); ok {
		record("=", strconv.Itoa(exit.Code))
		record("!", exit.Stderr)
	} else if err != nil {
		record("no response:", err.Error()) // Script refuses this
	}

	for _, name := range r.Files {
		text, _ := os.ReadFile(filepath.Join(r.Root, name)) // a missing file counts as empty
		if was := r.files[name]; was != string(text) {
			record("@", name)
			record("+", string(text))

			if r.files == nil {
				r.files = map[string]string{}
			}

			r.files[name] = string(text)
		}
	}

	return out, err
}

// Script parses the Transcript of a Recorder.
func Script(transcript string) (script []Exchange, err error) {
	var exit *command.ExitError
	file := ""
	for line := range strings.Lines(transcript) {
		mark, rest, _ := strings.Cut(strings.TrimSuffix(line, "\n"), " ")
		last := len(script) - 1
		switch {
		case mark == "$":
			c := command.Cmd{}
			c.Argv, err = split(rest)
			if err != nil {
				return nil, fmt.Errorf("%q: %w", line, err)
			}

			script = append(script, Exchange{Cmd: c, Files: map[string]string{}})
			exit = nil
			file = ""
		case mark == "|" && last >= 0:
			script[last].Stdout += rest + "\n"
		case mark == "=" && last >= 0:
			exit = new(command.ExitError)
			exit.Code, err = strconv.Atoi(rest)
			if err != nil {
				return nil, fmt.Errorf("%q: %w", line, err)
			}

			script[last].Err = exit
		case mark == "!" && exit != nil:
			exit.Stderr += rest + "\n"
		case mark == "@" && last >= 0:
			file = rest
			script[last].Files[file] = ""
		case mark == "+" && file != "":
			script[last].Files[file] += rest + "\n"
		default:
			return nil, fmt.Errorf("%q is no line of a transcript here", line)
		}
	}

	return script, nil
}

// split splits a command line into words, some of which are quoted.
func split(line string) (words []string, err error) {
	for line != "" {
		word, rest, _ := strings.Cut(line, " ")
		if line[0] == '"' {
			quoted, err := strconv.QuotedPrefix(line)
			if err != nil {
				return nil, err
			}

			word, err = strconv.Unquote(quoted)
			if err != nil {
				return nil, err
			}

			rest = strings.TrimPrefix(line[len(quoted):], " ")
		}

		words = append(words, word)
		line = rest
	}

	return words, nil
}
