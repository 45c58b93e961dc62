package image

import (
	"slices"
	"strings"
	"testing"
	"time"
)

func TestHistory_keepsWhatIsNeeded(t *testing.T) {
	// Each event pulls, imports or runs an image, or takes the workload down, or lets a month pass.
	for events, want := range map[string]string{
		"run:1 run:2 run:3 run:4 run:5":                      "3 4 5",
		"run:1 run:2 run:3 month":                            "1 2 3",
		"run:1 run:2 run:x back:2 run:y back:2 run:z back:2": "1 2 z",
		"run:1 run:2 run:3 run:2 run:4":                      "2 3 4",
		"pull:9 import:8 run:1 run:2 run:3 run:4":            "9 8 2 3 4",
		"run:1 pull:9 import:8 month":                        "1",
		"run:1 month down":                                   "1",
		"run:1 down month":                                   "",
		"import:1 run:1 down month month":                    "1",
		"import:1 assign:1 month month down":                 "1",
		"run:1 pull:1 run:2 run:3 run:4":                     "2 3 4",
	} {
		h := history{Images: map[string]imageHistory{}, Releases: map[string][]string{}}
		now := time.Unix(1_800_000_000, 0)

		var present []Entry
		var needs Needs

		for event := range strings.FieldsSeq(events) {
			verb, id, _ := strings.Cut(event, ":")
			if id != "" && !slices.ContainsFunc(present, func(e Entry) bool { return e.ID == id }) {
				present = append(present, Entry{ID: id, Digest: id, Imported: verb == "import"})
			}

			switch verb {
			case "run", "back": // after a failure
				h.run("web", id, verb == "back", now)
				needs = Needs{Digests: []string{id}, Workloads: []string{"web"}}
			case "assign":
				needs = Needs{Digests: []string{id}}
			case "down":
				needs = Needs{}
			case "month":
				now = now.AddDate(0, 0, 31)
			default:
				h.touch(id, now, true)
			}

			h.observe(present, needs, now)
			present = slices.DeleteFunc(present, func(e Entry) bool { return h.isGarbage(e, needs, now) })
		}

		var left []string
		for _, e := range present {
			left = append(left, e.ID)
		}

		if got := strings.Join(left, " "); got != want {
			t.Errorf("%s: got %q, want %q", events, got, want)
		}
	}
}

func TestHistory_keepsAnOldReleaseThatAControlPlaneNeeds(t *testing.T) {
	if new(history).isGarbage(Entry{Digest: "1"}, Needs{Digests: []string{"1"}}, time.Now()) {
		t.Error("it is garbage")
	}
}
