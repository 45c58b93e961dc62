// Package logfile stores the output of a jail's command, with timestamps and within a size limit.
// On Linux, the process that does so also waits for the container; see [MonitorArgument].
//
// A log is the files NAME and NAME.1, which has the older part. Each line of a file is a record, much as
// in the logs of Kubernetes' container runtimes:
//
//	2026-12-26T15:04:05.123456789Z F a line
//	2026-12-26T15:04:05.123456789Z P a line that the next record continues
//	2026-12-26T15:04:05.123456789Z R 1234
//
// The third kind begins a file after a rotation. Any other line is damaged, and has no time.
package logfile

import (
	"io/fs"
	"strconv"
	"syscall"
	"time"
)

const (
	// MaxSize is the size in bytes from which a file is rotated.
	MaxSize = 8 << 20

	// OlderSuffix is added to the name of a file when it is rotated.
	OlderSuffix = ".1"

	// TimeFormat is RFC 3339 in UTC, with a fixed width.
	TimeFormat = "2006-01-02T15:04:05.000000000Z"
)

// A Kind says whether a [Record] is a full line of output, a partial line, or the marker after a rotation.
type Kind byte

// The kinds of records.
const (
	Full    Kind = 'F' // the end of a line, or all of it
	Partial Kind = 'P' // a part of a line
	Rotated Kind = 'R' // the FileID of the previous file
)

// A Record is one line of a log file: a timestamp, a [Kind] and the text.
type Record struct {
	Time []byte // in TimeFormat, which sorts like time; empty if it is unknown
	Kind Kind
	Text []byte // without a newline
}

// FormatTime returns the Time of a record.
func FormatTime(t time.Time) []byte { return t.UTC().AppendFormat(nil, TimeFormat) }

// Append adds the line of the record to buf.
func (r Record) Append(buf []byte) []byte {
	buf = append(buf, r.Time...)
	buf = append(buf, ' ', byte(r.Kind), ' ')
	buf = append(buf, r.Text...)

	return append(buf, '\n')
}

// Parse returns the record in a line without its newline. The result refers to line.
func Parse(line []byte) Record {
	const end = len(TimeFormat)

	hasTime := len(line) >= end+3 && line[len("2006-01-02")] == 'T' && string(line[end-1:end+1]) == "Z "
	if !hasTime || line[end+2] != ' ' {
		return Record{Kind: Full, Text: line}
	}

	switch kind := Kind(line[end+1]); kind {
	case Full, Partial, Rotated:
		return Record{Time: line[:end], Kind: kind, Text: line[end+3:]}
	default:
		return Record{Kind: Full, Text: line}
	}
}

// FileID identifies a file for as long as it exists or is open.
func FileID(info fs.FileInfo) string {
	return strconv.FormatUint(info.Sys().(*syscall.Stat_t).Ino, 10)
}
