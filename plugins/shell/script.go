package shell

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/lazy/regexp"
)

const maxScript = 64 << 10

var (
	// notFound matches the shell's message for a missing program. The exit status is not enough to detect that, because
	// a pipeline or "!" hides it.
	notFound = regexp.MustCompile(`(?m)^sh: .*not found$`)
	// quoteCall matches a template that calls the function quote.
	quoteCall = regexp.MustCompile(`\{\{-?(?:[^}]*[\s(|])?quote[\s)}]`)
)

// checkScripts validates the parameters that are passed to the shell. It also rejects the template function quote,
// whose result the shell would expand.
func checkScripts(v *handler.Values, keys ...string) {
	for _, key := range keys {
		value, ok := v.Get(key)

		invalid := len(handler.List(value)) == 0 || len(value) > maxScript || strings.ContainsRune(value, 0)
		if ok && invalid {
			v.Fail(key, "must not be empty, exceed %d bytes or contain a NUL byte", maxScript)
		}

		if v.Raw && quoteCall.MatchString(v.Params[key]) {
			v.Fail(key, "the function quote writes double quotes, in which the shell would still run $(…): use shellQuote")
		}
	}
}

// home returns the environment entry that sets HOME for a script. Tools such as git and helm need it to find their
// settings.
func home(files *host.View) string {
	dir, _ := accounts.Home(files, "root") // after an error, Home returns the default directory

	return "HOME=" + dir
}

// explain converts the failure of a script to an error for the operator. The error begins with the cause, and does not
// quote the script. The first argument names the parameter that holds the script.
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
	if strings.Contains(exit.Stderr, "Finished with result: exit-code") { // only systemd-run's own summary
		output = ""
	}

	return command.Diagnosed(err, output, fmt.Sprintf("%s failed with exit status %d", param, exit.Code))
}

// excerpt quotes the start of a script.
func excerpt(script string) string { return strconv.Quote(document.Cut(strings.TrimSpace(script), 48)) }
