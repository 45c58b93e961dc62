package repo

import (
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// indexOf returns the page that must list another one, or "" if none has to.
func indexOf(name, text string) string {
	const (
		records  = "docs/adr/README.md"
		contents = "docs/README.md"
	)

	isCommand := under(name, "docs/reference/cli") && strings.Contains(text, "\n# keel ")

	switch {
	case !under(name, "docs") || name == contents || name == "docs/adr/template.md":
		return ""
	case isCommand:
		return "" // make generate lists them
	case under(name, "docs/adr") && name != records:
		return records
	default:
		return contents
	}
}

func title(text string) string {
	for line := range strings.Lines(text) {
		if heading, ok := strings.CutPrefix(line, "# "); ok {
			return strings.TrimSpace(heading)
		}
	}

	return ""
}

// The indexes are also the navigation of the site, so nobody would find a page that they omit.
func TestDocuments_areInAnIndex(t *testing.T) {
	documents(t, func(name, text string) {
		index := indexOf(name, text)
		if index == "" {
			return
		}

		link := "](" + strings.TrimPrefix(name, path.Dir(index)+"/") + ")"
		for line := range strings.Lines(read(t, index)) {
			if strings.HasPrefix(line, "- [") && strings.Contains(line, link) {
				return
			}
		}

		t.Errorf("%s is not listed. Add this line to %s:\n- [%s%s", name, index, title(text), link)
	})
}

// A reader who knows the page of one kind finds their way on all of them.
func TestDocuments_describeEachKindAlike(t *testing.T) {
	want := []string{"Example", "Fields", "Working with", "Status", "Troubleshooting"}
	heading := regexp.MustCompile(`(?m)^## (Working with|.*)`)

	for _, page := range []string{"appliance", "ingress", "jail", "kata", "nodeconfig", "rolloutpolicy", "secret", "service"} {
		name := "docs/reference/" + page + ".md"

		var got []string
		for _, match := range heading.FindAllStringSubmatch(prose(read(t, name)), -1) {
			got = append(got, match[1])
		}

		if !slices.Equal(got, want) {
			t.Errorf("%s has the sections %q, want %q. Put a new one below one of those, with ###", name, got, want)
		}
	}
}

// A limit belongs beside the step that it affects, or in the reference. This only knows the usual
// headings, so a list under another one is left to the review.
func TestDocuments_endNoGuideInExceptions(t *testing.T) {
	heading := regexp.MustCompile(`(?m)^##+ (.*)`)
	exceptions := regexp.MustCompile(
		`(?i)^(limits|limitations|caveats|exceptions|restrictions|known|unsupported|not?|what .*\b(cannot|not))\b`)

	documents(t, func(name, text string) {
		isGuide := under(name, "docs/guides") || under(name, "docs/tutorials")
		headings := heading.FindAllStringSubmatch(prose(text), -1)
		if !isGuide || len(headings) == 0 {
			return
		}

		if last := headings[len(headings)-1][1]; exceptions.MatchString(last) {
			t.Errorf("%s ends in %q. Put each limit beside the step that it affects, or into the reference", name, last)
		}
	})
}
