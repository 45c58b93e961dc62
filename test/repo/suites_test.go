package repo

import (
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"gopkg.in/yaml.v3"
)

// systemSuites returns the main scenarios of each suite in test/suites.txt.
func systemSuites(t *testing.T) map[string][]string {
	suites := map[string][]string{}
	for line := range strings.Lines(read(t, "test/suites.txt")) {
		words := strings.Fields(line)
		if len(words) > 0 && !strings.HasPrefix(line, "#") {
			suites[words[0]] = append(suites[words[0]], words[1:]...)
		}
	}

	return suites
}

// go test passes if -run matches nothing, so a renamed scenario would silently leave make test.
func TestSuites_listScenariosThatExist(t *testing.T) {
	source := map[string]string{} // by directory
	files(t, func(name string) {
		if under(name, "test") && strings.HasSuffix(name, "_test.go") {
			source[path.Dir(name)] += read(t, name)
		}
	})

	for suite, scenarios := range systemSuites(t) {
		tests := source["test/"+suite]
		if tests == "" {
			t.Errorf("test/%s has no tests", suite)
		}

		for _, name := range scenarios {
			if !strings.Contains(tests, "\nfunc "+name+"(") {
				t.Errorf("test/%s has no %s", suite, name)
			}
		}
	}
}

// make test skips these by name in all packages, so a namesake in another one would never run.
func TestSuites_listSkippedTestsWithUniqueNames(t *testing.T) {
	declaration := regexp.MustCompile(`\nfunc ((?:Test|Fuzz)\w+)\(`)

	packages := map[string][]string{} // by test
	goFiles(t, func(name, source string) {
		for _, match := range declaration.FindAllStringSubmatch(source, -1) {
			packages[match[1]] = append(packages[match[1]], path.Dir(name))
		}
	})

	for line := range strings.Lines(read(t, "test/slow.txt") + read(t, "test/generated.txt")) {
		if strings.HasPrefix(line, "#") {
			continue
		}

		dir, test, _ := strings.Cut(line, " ")
		test = strings.TrimSpace(test)

		if !slices.Equal(packages[test], []string{dir}) {
			t.Errorf("%s is in %v, want it only in %s", test, packages[test], dir)
		}
	}
}

func TestSuites_allRunInTheWorkflow(t *testing.T) {
	var workflow struct {
		Jobs map[string]struct {
			Strategy struct {
				Matrix map[string][]string
			}
		}
	}
	if err := yaml.Unmarshal([]byte(read(t, ".github/workflows/suites.yml")), &workflow); err != nil {
		t.Fatal(err)
	}

	want := []string{"slow"}
	for suite := range systemSuites(t) {
		want = append(want, suite)
	}
	slices.Sort(want)

	if diff := cmp.Diff(want, workflow.Jobs["test"].Strategy.Matrix["suite"]); diff != "" {
		t.Errorf("the matrix of suites.yml (-want +got):\n%s", diff)
	}
}

func TestRaceDetector_skipsOnlyPackagesWithoutGoroutines(t *testing.T) {
	_, rest, _ := strings.Cut(read(t, "test/run.sh"), "\nsequential='")
	pattern, _, _ := strings.Cut(rest, "'")

	sequential := regexp.MustCompile(pattern)
	startsGoroutine := regexp.MustCompile(`(?m)^\s*go \S+\(|\.(Go|Parallel|AfterFunc)\(`)

	goFiles(t, func(name, source string) {
		if sequential.MatchString(module+"/"+path.Dir(name)) && startsGoroutine.MatchString(source) {
			t.Errorf("%s starts a goroutine: remove its package from the list in test/run.sh", name)
		}
	})
}
