package backup

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/api/jailapi"
)

// parseBackups reads a list such as "a1 b2", in which a letter is a host with one series, and a digit an hour.
func parseBackups(volume, list string) (backups []jailapi.Backup) {
	for word := range strings.FieldsSeq(list) {
		backups = append(backups, jailapi.Backup{
			ID:      volume + "-" + word,
			Volume:  volume,
			Host:    word[:1],
			Machine: word[:1],
			Series:  volume + word[:1],
			Created: time.Unix(int64(word[1])*3600, 0),
		})
	}

	return backups
}

func TestSelect(t *testing.T) {
	for _, tt := range []struct {
		name      string
		data, wal string
		ids       string
		known     string // the ID of data
		apart     bool
		want      string
	}{
		{name: "the latest", known: "dataa", data: "b1 a2 a3", wal: "b1 a2 a3", want: "[data-a3 wal-a3]"},
		{name: "lost between two uploads", data: "a2 a3", wal: "a2", want: "[data-a2 wal-a2]"},
		{name: "one has kept failing", data: "a1 a2 a3", wal: "a1", want: "volume data has 2 later backups"},
		{name: "the first has kept failing", data: "a1", wal: "a1 a2 a3", want: "volume wal has 2 later backups"},
		{name: "an old instant is named", data: "a1 a2 a3", wal: "a1", ids: "data-a1", want: "[data-a1 wal-a1]"},
		{name: "other schedules", data: "a2 a3", wal: "a2", apart: true, want: "[data-a3 wal-a2]"},
		{name: "lost before its first backup", data: "b1 b2", wal: "b1 b2", want: "[data-b2 wal-b2]"},
		{name: "an earlier copy ran on", data: "a1 b2", wal: "a1 b2", want: "backups of several volumes named data"},
		{name: "one is named", data: "a1 b2", wal: "a1 b2", ids: "wal-a1", want: "[data-a1 wal-a1]"},
		{name: "never together", data: "a1", wal: "a2", want: "wal has no backup from the same instant"},
		{name: "only an earlier copy has both", known: "dataa", data: "b1 a2", wal: "b1", want: "wal has no backup from the same instant"},
		{name: "the same time on another host", data: "a2", wal: "b2", want: "wal has no backup from the same instant"},
		{name: "both are named", data: "a1", wal: "a2", ids: "data-a1 wal-a2", want: "[data-a1 wal-a2]"},
		{name: "two of one volume", data: "a1 a2", wal: "a2", ids: "data-a1 data-a2", want: "specify only one of them"},
		{name: "an unknown ID", data: "a1", wal: "a1", ids: "data-a7", want: `has no backup "data-a7"`},
		{name: "only a namesake", known: "dataa", data: "b1", wal: "b1", want: "only other volumes"},
		{name: "none", wal: "a1", want: "no backup of volume data"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			volumes := []Volume{{Name: "data", Schedule: "1h"}, {Name: "wal", Schedule: "1h"}}
			volumes[0].Identity.ID = tt.known

			if tt.apart {
				volumes[1].Schedule = "24h"
			}

			available := map[string][]jailapi.Backup{
				"data": parseBackups("data", tt.data),
				"wal":  parseBackups("wal", tt.wal),
			}

			chosen, err := Select(volumes, available, strings.Fields(tt.ids))

			var ids []string
			for _, backup := range chosen {
				ids = append(ids, backup.ID)
			}

			if got := fmt.Sprint(ids, err); !strings.Contains(got, tt.want) {
				t.Errorf("got %s, want %s", got, tt.want)
			}
		})
	}
}

func TestLineage_ofSeveralCopies(t *testing.T) {
	backup := func(host string, epoch uint64, hour int64) jailapi.Backup {
		return jailapi.Backup{Series: "id", Host: host, Machine: host, Epoch: epoch, Created: time.Unix(3600*hour, 0)}
	}

	for name, tt := range map[string]struct {
		other     jailapi.Backup // beside one from b, of epoch 2 and hour 5
		known     jailapi.VolumeIdentity
		isCertain bool
	}{
		"its ancestor":                    {other: backup("a", 1, 4), isCertain: true},
		"a clone":                         {other: backup("a", 2, 4)},
		"one that ran on":                 {other: backup("a", 1, 6)},
		"one that is known as fenced":     {other: backup("a", 1, 6), known: jailapi.VolumeIdentity{ID: "id", Epoch: 2}, isCertain: true},
		"the one in use, and an exercise": {other: backup("a", 1, 6), known: jailapi.VolumeIdentity{ID: "id", Epoch: 1}},
	} {
		line, err := Lineage(Volume{Identity: tt.known}, []jailapi.Backup{backup("b", 2, 5), tt.other})
		if (err == nil) != tt.isCertain || (err == nil && line[1].Host != "b") {
			t.Errorf("%s: %v, %v", name, line, err)
		}
	}
}

func TestLineage_passesOverACopyOnlyIfTheOriginalWentOn(t *testing.T) {
	first := jailapi.Backup{ID: "first", Series: "a", Ready: true, Created: time.Unix(1, 0)}
	drill := jailapi.Backup{ID: "drill", Series: "b", Origin: "a", Ready: true, Created: time.Unix(2, 0)}
	idle := jailapi.Backup{ID: "idle", Series: "a", Created: time.Unix(3, 0)}
	later := jailapi.Backup{ID: "later", Series: "a", Ready: true, Created: time.Unix(3, 0)}

	for name, tt := range map[string]struct {
		backups []jailapi.Backup
		want    string // empty: it asks
	}{
		"production went on":         {[]jailapi.Backup{first, drill, later}, "later"},
		"the copy is newer":          {[]jailapi.Backup{first, drill}, ""},
		"the original is out of use": {[]jailapi.Backup{first, drill, idle}, ""},
		"it has a name of its own":   {[]jailapi.Backup{drill}, "drill"},
	} {
		got := ""
		if line, err := Lineage(Volume{Name: "data"}, tt.backups); err == nil {
			got = line[len(line)-1].ID
		}

		if got != tt.want {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
}

// A host gets another name when it joins a cluster, and another ID when its machine-id is reset. A clone has another ID,
// and may have the name of its original.
func TestLineage_tellsAClonesBackupsFromThoseOfItsHost(t *testing.T) {
	for writers, isAmbiguous := range map[string]bool{ // HOST/MACHINE of each backup
		"a/1 node/1":                  false,
		"a/1 a/1 a/2":                 false,
		"a/1 a/2 node/2 node/3":       false,
		"a/1 b/2":                     true,
		"a/1 a/2 a/1":                 true,
		"a/1 a/2 a/1 a/2 a/2":         true,
		"a/1 clone/2 clone/2 clone/3": true,
	} {
		var backups []jailapi.Backup

		for hour, writer := range strings.Fields(writers) {
			host, machine, _ := strings.Cut(writer, "/")
			backups = append(backups, jailapi.Backup{Series: "id", Host: host, Machine: machine, Created: time.Unix(3600*int64(hour), 0)})
		}

		line, err := Lineage(Volume{Name: "data"}, backups)
		if (err != nil) != isAmbiguous || (err == nil && len(line) != len(backups)) {
			t.Errorf("%s: got %v, %v", writers, line, err)
		}
	}
}

func TestSelect_doesNotGoFarBackAcrossANewMachineID(t *testing.T) {
	data := parseBackups("data", "a1 a2 a3")
	data[1].Machine = "new"
	data[2].Machine = "new"

	volumes := []Volume{{Name: "data", Schedule: "hourly"}, {Name: "wal", Schedule: "hourly"}}

	_, err := Select(volumes, map[string][]jailapi.Backup{"data": data, "wal": parseBackups("wal", "a1")}, nil)
	if err == nil || !strings.Contains(err.Error(), "2 later backups") {
		t.Errorf("got %v", err)
	}
}
