package jail

import (
	"regexp"
	"sync"
)

// patterns caches the compiled regular expressions by their source. The agent validates each document several times
// during a deployment, and compiling a pattern with counted repetitions, such as a host name's, takes about a
// millisecond. Package variables would instead slow down the start of every command.
var patterns sync.Map //nolint:gochecknoglobals // a cache of constants

// matches reports whether the whole text matches a pattern, which must be a constant.
func matches(pattern, text string) bool {
	compiled, isCached := patterns.Load(pattern)
	if !isCached {
		compiled, _ = patterns.LoadOrStore(pattern, regexp.MustCompile("^("+pattern+")$"))
	}

	return compiled.(*regexp.Regexp).MatchString(text)
}
