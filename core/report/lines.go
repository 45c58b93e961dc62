package report

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"sync"
)

// A LinePrinter writes lines from several concurrent readers to one output, without mixing parts of lines.
type LinePrinter struct {
	Out io.Writer

	mu sync.Mutex
}

// Print copies the lines of in to the output, each with the prefix. It returns only read errors. A line that is too
// long to keep in memory is split.
func (p *LinePrinter) Print(prefix string, in io.Reader) error {
	lines := bufio.NewReaderSize(in, 64<<10)

	for {
		line, _, err := lines.ReadLine()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}

		p.mu.Lock()
		_, err = fmt.Fprintf(p.Out, "%s%s\n", prefix, line)
		p.mu.Unlock()

		if err != nil {
			return nil // the main program reports a failed write
		}
	}
}
