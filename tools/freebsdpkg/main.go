// Command freebsdpkg writes a package of Keel for pkg(8) of FreeBSD to standard output. make
// dist runs it.
//
// The same input gives the same bytes. It needs neither FreeBSD nor uid 0.
package main

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"time"
)

func main() {
	if err := run(os.Args[1:], os.Stdout); err != nil {
		fmt.Fprintf(os.Stderr, "freebsd: %v\n", err)
		os.Exit(1)
	}
}

// run writes the package for the arguments.
func run(args []string, out io.Writer) error {
	flags := flag.NewFlagSet("freebsd", flag.ContinueOnError)
	version := flags.String("version", "", "Keel's version")
	seconds := flags.Int64("time", 0, "commit time in Unix seconds")
	dir := flags.String("files", "deploy/freebsd", "directory with the rc.d scripts and the recipe")

	flags.Usage = func() {
		_, _ = fmt.Fprintln(flags.Output(), "usage: freebsdpkg -version V -time SECONDS BINARY >FILE")
		flags.PrintDefaults()
	}

	if err := flags.Parse(args); err != nil {
		return err
	}

	if flags.NArg() != 1 {
		return errors.New("name one binary, such as dist/keel-freebsd-amd64")
	}

	keel, err := os.ReadFile(flags.Arg(0))
	if err != nil {
		return err
	}

	if err := write(out, os.DirFS(*dir), *version, time.Unix(*seconds, 0), keel); err != nil {
		return fmt.Errorf("%s: %w", flags.Arg(0), err)
	}

	return nil
}
