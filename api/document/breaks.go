package document

import (
	"bytes"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"gopkg.in/yaml.v3"
)

// checkBreaks rejects unusual characters that YAML treats as line breaks, such as CR without LF. The parser would
// silently replace them.
func checkBreaks(text []byte) error {
	hasOtherBreaks := slices.ContainsFunc([]string{"\r", "\u0085", "\u2028", "\u2029"}, func(end string) bool {
		return bytes.Contains(text, []byte(end))
	})

	if !hasOtherBreaks {
		return nil
	}

	line := 1
	for len(text) > 0 {
		r, size := utf8.DecodeRune(text)
		text = text[size:]
		switch r {
		case '\n':
			line++
		case '\r':
			if !bytes.HasPrefix(text, []byte("\n")) {
				return fmt.Errorf(
					"line %d: the line contains a CR without LF, which YAML reads as LF; save the file with LF, or use contentBase64",
					line)
			}
		case '\u0085', '\u2028', '\u2029':
			return fmt.Errorf(
				`line %d: holds %U, which YAML reads as the end of a line; write "\u%04x" in double quotes, or use contentBase64`,
				line, r, r)
		}
	}

	return nil
}

// endsInCR reports for each line of text whether the line ends in CR LF. It returns nil if text contains no CR.
func endsInCR(text []byte) (lines []bool) {
	if bytes.IndexByte(text, '\r') < 0 {
		return nil
	}

	lines = make([]bool, 0, bytes.Count(text, []byte("\n")))
	for i, c := range text {
		if c == '\n' {
			lines = append(lines, i > 0 && text[i-1] == '\r')
		}
	}

	return lines
}

// checkBlocks rejects a block scalar in n with a line that ends in CR LF, because YAML would silently drop the CR. The
// crs argument is the result of endsInCR.
func checkBlocks(crs []bool, n *yaml.Node) error {
	if n.Kind == yaml.ScalarNode && n.Style&(yaml.LiteralStyle|yaml.FoldedStyle) != 0 {
		first := min(n.Line, len(crs))
		last := min(first+strings.Count(n.Value, "\n"), len(crs))
		if i := slices.Index(crs[first:last], true); i >= 0 {
			return fmt.Errorf(
				"line %d: a line of a block (| or >) ends in CR, which YAML reads as LF; save the file with LF, "+
					"or use contentBase64",
				first+i+1)
		}
	}

	for _, c := range n.Content {
		if err := checkBlocks(crs, c); err != nil {
			return err
		}
	}

	return nil
}

var (
	unknownAnchor = regexp.MustCompile(`unknown anchor '[\s\S]*' referenced$`)
	errorLine     = regexp.MustCompile(`^line (\d+): `)
)

// explain rewrites an error of the YAML parser to be clearer and to suggest a fix. The result never quotes the input,
// which may contain a Secret.
func explain(err error, text []byte) error {
	message := strings.TrimPrefix(err.Error(), "yaml: ")
	message = unknownAnchor.ReplaceAllString(message,
		"an alias (*) refers to an anchor (&) that is not defined; put a value that begins with * in quotes")
	advice := ""

	switch {
	case strings.HasSuffix(message, "cannot start any token"):
		advice = "; put a value that begins with @, ` or % in quotes"
	case strings.HasSuffix(message, "did not find expected <document start>"):
		advice = "; separate documents with ---"
	case strings.HasSuffix(message, "found incompatible YAML document"):
		advice = "; remove the %YAML directive"
	}

	found := errorLine.FindStringSubmatch(message)
	mayBeTab := strings.Contains(message, "tab character") || strings.Contains(message, "any token")
	if found != nil && mayBeTab {
		number, _ := strconv.Atoi(found[1])     // the pattern matches only digits
		for at := number; at < number+3; at++ { // the parser may report an earlier line
			if bytes.Contains(indent(text, at), []byte("\t")) {
				return fmt.Errorf("not valid YAML: line %d: a tab, indent with spaces", at)
			}
		}
	}

	return fmt.Errorf("not valid YAML: %s%s", message, advice)
}

// indent returns the leading spaces and tabs of a line of text. Lines are counted from 1.
func indent(text []byte, line int) []byte {
	for ; line > 1; line-- {
		_, text, _ = bytes.Cut(text, []byte("\n"))
	}
	return text[:len(text)-len(bytes.TrimLeft(text, " \t"))]
}
