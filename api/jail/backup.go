package jail

import (
	"errors"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tlspu/keel/api/document"
)

// The keys that the Secret of a Backup must have.
const (
	RepositoryKey = "RESTIC_REPOSITORY"
	PasswordKey   = "RESTIC_PASSWORD"
)

const (
	minBackupInterval = time.Minute
	maxBackupInterval = 31 * 24 * time.Hour
	maxKeptBackups    = 100_000

	day                   = 24 * time.Hour
	defaultVerifyInterval = 7 * day

	timeOfDay = "15:04" // the layout of Backup.At
)

// VerifyNever is the value of Backup.VerifyEvery that turns the scheduled verification off.
const VerifyNever = "never"

// A Backup declares regular backups of a volume to a restic repository, for example every 24h. With the zero value, the
// volume is not backed up.
type Backup struct {
	Secret string    `json:"secret" yaml:"secret"`
	Every  string    `json:"every" yaml:"every"`
	At     string    `json:"at,omitempty" yaml:"at,omitempty"`
	Keep   Retention `json:"keep,omitempty,omitzero" yaml:"keep,omitempty"`

	VerifyEvery string   `json:"verifyEvery,omitempty" yaml:"verifyEvery,omitempty"`
	Dump        *Dump    `json:"dump,omitempty" yaml:"dump,omitempty"`
	Exclude     []string `json:"exclude,omitempty" yaml:"exclude,omitempty"`
}

func (Backup) fields() []field {
	return []field{
		{
			Key: "secret",
			Description: "The name of a Secret with the keys " + RepositoryKey + " and " + PasswordKey +
				", and the credentials of the storage. These values are not passed to the jail.",
			Since:  1,
			Schema: matching(labelPattern),
		},
		{
			Key:         "every",
			Description: "The time between two backups, from 1m to 744h.",
			Since:       1,
			Schema:      matching(`([0-9]+[hms])+`),
		},
		{
			Key: "at",
			Description: "The time of day at which a backup begins, such as 03:00, in the host's time zone. " +
				"The field every must be a multiple of 24h. Default: the interval counts from the last backup.",
			Since:  2,
			Schema: matching(`([01]?[0-9]|2[0-3]):[0-5][0-9]`),
		},
		{
			Key: "keep",
			Description: "Which backups to keep, as with the options of restic forget. Keel always keeps manual " +
				"backups, the last verified backup and the last backup of a ready jail. Default: all.",
			Since: 1,
		},
		{
			Key: "verifyEvery",
			Description: "The time between two runs of keel volume verify, from 1m to 744h, or never. " +
				"The first backup is verified at once. Default: 168h.",
			Since:  1,
			Schema: matching(`(([0-9]+[hms])+|never)`),
		},
		{
			Key: "dump",
			Description: "While the jail runs, back up the output of a command instead of the files. " +
				"The jail needs a readiness probe.",
			Since: 1,
		},
		{
			Key: "exclude",
			Description: "Patterns of files to leave out, as for restic, such as *.tmp. A pattern that begins with / " +
				"starts at the top of the volume.",
			Since: 2,
		},
	}
}

// A Retention says which backups to keep, like the --keep options of restic forget. With Last 2 and Daily 7, it keeps
// the two newest backups, and the newest of each of seven days.
type Retention struct {
	Last    int `json:"last,omitempty" yaml:"last,omitempty"`
	Hourly  int `json:"hourly,omitempty" yaml:"hourly,omitempty"`
	Daily   int `json:"daily,omitempty" yaml:"daily,omitempty"`
	Weekly  int `json:"weekly,omitempty" yaml:"weekly,omitempty"`
	Monthly int `json:"monthly,omitempty" yaml:"monthly,omitempty"`
}

func (Retention) fields() []field {
	rule := func(key, description string) field {
		return field{Key: key, Description: description, Since: 1, Schema: integer(0, maxKeptBackups)}
	}

	return []field{
		rule("last", "How many of the newest backups to keep."),
		rule("hourly", "For how many hours to keep the last backup of each hour."),
		rule("daily", "For how many days to keep the last backup of each day."),
		rule("weekly", "For how many weeks to keep the last backup of each week."),
		rule("monthly", "For how many months to keep the last backup of each month."),
	}
}

// Rules is an iterator over the rules that are set. It yields each rule's key, such as "daily", and its count.
func (r Retention) Rules(yield func(key string, count int) bool) {
	counts := []int{r.Last, r.Hourly, r.Daily, r.Weekly, r.Monthly}

	for i, rule := range r.fields() {
		if counts[i] != 0 && !yield(rule.Key, counts[i]) {
			return
		}
	}
}

// String returns the rules, such as "last:2 daily:7".
func (r Retention) String() string {
	var rules []string
	for key, count := range r.Rules {
		rules = append(rules, fmt.Sprint(key, ":", count))
	}

	return strings.Join(rules, " ")
}

// IsSet reports whether the volume is backed up.
func (b Backup) IsSet() bool {
	hasSchedule := b.Every != "" || b.At != "" || b.VerifyEvery != ""

	return hasSchedule || b.Secret != "" || b.Keep != Retention{} || b.Dump != nil || len(b.Exclude) > 0
}

// Interval returns the time between two backups, which it parses from the field Every.
func (b Backup) Interval() (time.Duration, error) { return parseBackupInterval(b.Every) }

// Next returns when the backup after the one at the given time is due. It reads the field At in the time zone of its
// argument. The Backup must be valid.
func (b Backup) Next(last time.Time) time.Time {
	every, _ := b.Interval()

	clock, err := time.Parse(timeOfDay, b.At)
	if err != nil {
		return last.Add(every)
	}

	// Count in calendar days, which have 23 or 25 hours when daylight saving time begins or ends.
	after := func(days int) time.Time {
		return time.Date(last.Year(), last.Month(), last.Day()+days, clock.Hour(), clock.Minute(), 0, 0, last.Location())
	}

	days := int(every / day)
	if last.Before(after(0)) {
		days--
	}

	return after(days)
}

// VerifyInterval returns the time between two verifications, which it parses from the field VerifyEvery. It returns 0
// for [VerifyNever].
func (b Backup) VerifyInterval() (time.Duration, error) {
	switch b.VerifyEvery {
	case "":
		return defaultVerifyInterval, nil
	case VerifyNever:
		return 0, nil
	}

	interval, err := parseBackupInterval(b.VerifyEvery)
	if err != nil {
		return 0, fmt.Errorf("%w, or %s", err, VerifyNever)
	}

	return interval, nil
}

func parseBackupInterval(text string) (time.Duration, error) {
	interval, err := time.ParseDuration(text)

	inRange := interval >= minBackupInterval && interval <= maxBackupInterval
	if err != nil || !inRange || !only(text, digits+"hms") {
		return 0, errors.New("must be a duration from 1m to 744h, such as 6h")
	}

	return interval, nil
}

// WithBackupsOf returns a copy of s that takes its backup settings from another spec. Volumes are matched by name. A
// volume that the other spec does not declare keeps its own settings.
func (s Spec) WithBackupsOf(other Spec) Spec {
	s.Volumes = slices.Clone(s.Volumes)

	for i, volume := range s.Volumes {
		if at := slices.IndexFunc(other.Volumes, func(v Volume) bool { return v.Name == volume.Name }); at >= 0 {
			s.Volumes[i].Backup = other.Volumes[at].Backup
		}
	}

	return s
}

// WithoutBackups returns a copy of the spec whose volumes declare no backup.
func (s Spec) WithoutBackups() Spec {
	s.Volumes = slices.Clone(s.Volumes)

	for i := range s.Volumes {
		s.Volumes[i].Backup = Backup{}
	}

	return s
}

// BackupKeys returns references to the Secret keys that the spec's backups require: the repository and the password for
// each volume that declares a backup.
func (s *Spec) BackupKeys() (refs []SecretKeyRef) {
	for _, v := range s.Volumes {
		if v.Backup.IsSet() {
			refs = append(refs,
				SecretKeyRef{Name: v.Backup.Secret, Key: RepositoryKey},
				SecretKeyRef{Name: v.Backup.Secret, Key: PasswordKey},
			)
		}
	}

	return refs
}

func (vv volumeValidator) backup(at document.Path, v Volume) {
	if !v.Backup.IsSet() {
		return
	}

	vv.require(v.IsManaged(), at, "", "does not apply to a hostPath, unless the volume sets managed: true")
	vv.check(BadName, at.Key("secret"), v.Backup.Secret, CheckName(v.Backup.Secret))

	every, err := v.Backup.Interval()
	vv.check(BadPeriod, at.Key("every"), v.Backup.Every, err)

	if v.Backup.At != "" {
		_, err = time.Parse(timeOfDay, v.Backup.At)
		vv.require(err == nil, at.Key("at"), v.Backup.At, "must be a time of day from 00:00 to 23:59, such as 03:00")
		vv.require(every%day == 0, at.Key("every"), v.Backup.Every, "must be a multiple of 24h if at is set")
	}

	_, err = v.Backup.VerifyInterval()
	vv.check(BadPeriod, at.Key("verifyEvery"), v.Backup.VerifyEvery, err)

	if dump := v.Backup.Dump; dump != nil {
		if dump.Database == "" {
			vv.require(isCommand(dump.Command), at.Key("dump").Key("command"), "", "must name a program")
			vv.require(isCommand(dump.Restore), at.Key("dump").Key("restore"), "", "must name a program")
		} else {
			vv.require(dump.Commands().Command != nil, at.Key("dump").Key("database"), dump.Database, "must be postgres or mariadb")
			vv.require(dump.Command == nil && dump.Restore == nil, at.Key("dump"), "", "must have either database, or command and restore")
		}

		vv.require(!v.ReadOnly, at.Key("dump"), "",
			"cannot be used with a readOnly volume, because the dump could not be restored into it")
	}

	for i, pattern := range v.Backup.Exclude {
		vv.require(isExcludePattern(pattern), at.Key("exclude").Item(i), pattern,
			"must be a pattern within the volume, such as /cache or *.tmp")
	}

	for key, count := range v.Backup.Keep.Rules {
		inRange := count > 0 && count <= maxKeptBackups
		vv.require(inRange, at.Key("keep").Key(key), strconv.Itoa(count),
			fmt.Sprintf("must be from 0 to %d", maxKeptBackups))
	}
}

// isExcludePattern refuses a malformed or negated pattern, and one that stands for the whole volume or leads out of it.
func isExcludePattern(pattern string) bool {
	_, err := path.Match(pattern, "")
	isWithin := path.Clean("/"+pattern) != "/" && !slices.Contains(strings.Split(pattern, "/"), "..")

	return err == nil && isWithin && !strings.HasPrefix(pattern, "!") && !strings.ContainsRune(pattern, 0)
}

func isCommand(argv []string) bool {
	return len(argv) > 0 && argv[0] != "" && !strings.ContainsRune(strings.Join(argv, ""), 0)
}
