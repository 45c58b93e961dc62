package shell

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
)

const maxScript = 64 << 10

var (
	// notFound matches the shell's message for a missing program, whose status a pipeline or "!" hides.
	notFound = regexp.MustCompile(`(?m)^sh: .*not found$`)
	// quoteCall matches a template that calls the function quote.
	quoteCall = regexp.MustCompile(`\{\{-?(?:[^}]*[\s(|])?quote[\s)}]`)
)

// checkScripts checks the parameters that the shell gets.
func checkScripts(v *handler.Values, keys ...string) {
	for _, key := range keys {
		value, ok := v.Get(key)

		invalid := len(handler.List(value)) == 0 || len(value) > maxScript || strings.ContainsRune(value, 0)
		if ok && invalid {
			v.Fail(key, "must not be empty, exceed %d bytes or contain a NUL byte", maxScript)
		}

		if v.Raw && quoteCall.MatchString(v.Params[key]) {
			v.Fail(key, "the shell would run a $(…) in the double quotes of quote: use shellQuote")
		}
	}
}

// home returns the variable HOME for a script. Tools such as git and helm keep their settings there.
func home(files *host.View) string {
	dir, _ := accounts.Home(files, "root") // the usual one after an error

	return "HOME=" + dir
}

// explain puts the cause of a script's failure first, and leaves out the script.
func explain(param string, stdout []byte, err error, timeout time.Duration, sensitive bool) error {
	exit, exited := errors.AsType[*command.ExitError](err)
	switch {
	case err == nil:
		return nil
	case errors.Is(err, context.DeadlineExceeded):
		return command.Diagnosed(err, "", fmt.Sprintf("%s timed out after %s", param, timeout))
	case !exited:
		return fmt.Errorf("%s: %w", param, err)
	case sensitive:
		return fmt.Errorf("%s failed with exit status %d; its output is withheld", param, exit.Code)
	}

	output := cmp.Or(exit.Stderr, string(stdout))
	if strings.Contains(exit.Stderr, "Finished with result: exit-code") { // only systemd-run's summary
		output = ""
	}

	return command.Diagnosed(err, output, fmt.Sprintf("%s failed with exit status %d", param, exit.Code))
}

// excerpt quotes the start of a script.
func excerpt(script string) string { return strconv.Quote(document.Cut(strings.TrimSpace(script), 48)) }
