package rollout

import (
	"errors"
	"fmt"
	"slices"
	"time"
	_ "time/tzdata" // the container image has no time zone database

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/tlspu/keel/api/v1alpha1"
)

func defaultBudgets() []v1alpha1.Budget {
	controlPlane := metav1.LabelSelectorRequirement{
		Key:      controlPlaneLabel,
		Operator: metav1.LabelSelectorOpExists,
	}

	return []v1alpha1.Budget{
		{MaxUnavailable: intstr.FromString("10%")},
		{
			MaxUnavailable: intstr.FromInt32(1),
			NodeSelector:   &metav1.LabelSelector{MatchExpressions: []metav1.LabelSelectorRequirement{controlPlane}},
		},
	}
}

// resolveLimit converts maxUnavailable into a number of nodes. A percentage of the total is rounded down, but the
// result is at least 1.
func resolveLimit(value intstr.IntOrString, total int) (int, error) {
	percent, err := intstr.GetScaledValueFromIntOrPercent(&value, 100, false)
	overHundredPercent := value.Type == intstr.String && percent > 100
	if err != nil || percent < 1 || overHundredPercent {
		return 0, fmt.Errorf("maxUnavailable %q must be at least 1, or a percentage from 1%% to 100%%", value.String())
	}

	limit, err := intstr.GetScaledValueFromIntOrPercent(&value, total, false)
	return max(limit, 1), err
}

// budget is a limit on unavailable nodes (a v1alpha1.Budget), evaluated against the current nodes.
type budget struct {
	selector    labels.Selector
	limit       int
	unavailable []string // one entry for each unavailable node, such as "node-1 is cordoned"
}

// limits is a RolloutPolicySpec evaluated at one moment.
type limits struct {
	// unavailable returns why a node counts against the budgets, or "".
	unavailable func(*Node) string

	budgets []*budget
	closed  error // set outside the maintenance windows
	invalid error // set if the policy cannot be evaluated, which blocks all updates
}

// newLimits evaluates the budgets and maintenance windows of the cluster's RolloutPolicy at c.Now. The given function
// returns why a node counts against the budgets, or "".
func newLimits(c Cluster, unavailable func(*Node) string) (l limits) {
	invalid := func(field string, i int, err error) limits {
		return limits{invalid: fmt.Errorf("RolloutPolicy is invalid: spec.%s[%d]: %w", field, i, err)}
	}

	l.unavailable = unavailable

	specs := c.Policy.Spec.Budgets
	if len(specs) == 0 {
		specs = defaultBudgets()
	}

	for i, spec := range specs {
		b, err := newBudget(spec, c.Nodes, unavailable)
		if err != nil {
			return invalid("budgets", i, err)
		}

		l.budgets = append(l.budgets, b)
	}

	var opens time.Time
	for i, w := range c.Policy.Spec.MaintenanceWindows {
		start, err := nextOpening(w, c.Now)
		if err != nil {
			return invalid("maintenanceWindows", i, err)
		}
		if i == 0 || start.Before(opens) {
			opens = start
		}
	}

	if opens.After(c.Now) {
		l.closed = fmt.Errorf("the next maintenance window opens at %s", opens.Format(time.RFC3339))
	}

	return l
}

func newBudget(spec v1alpha1.Budget, nodes []*Node, unavailable func(*Node) string) (b *budget, err error) {
	b = &budget{selector: labels.Everything()}
	if spec.NodeSelector != nil {
		b.selector, err = metav1.LabelSelectorAsSelector(spec.NodeSelector)
		if err != nil {
			return nil, fmt.Errorf("nodeSelector: %w", err)
		}
	}

	total := 0
	for _, n := range nodes {
		if !b.covers(n) {
			continue
		}

		total++

		if why := unavailable(n); why != "" {
			b.unavailable = append(b.unavailable, n.Name+" is "+why)
		}
	}

	b.limit, err = resolveLimit(spec.MaxUnavailable, total)
	return b, err
}

// covers reports whether the budget applies to a node. Nodes with the startup taint are outside all budgets, because
// they have no workloads yet.
func (b *budget) covers(n *Node) bool {
	return !n.Starting && b.selector.Matches(n.Labels)
}

// budgetsFor returns the limits on unavailable nodes that an update of n would count against. It
// returns none if n is already down or unavailable.
func (l limits) budgetsFor(n *Node) []*budget {
	if !n.healthy() || l.unavailable(n) != "" {
		return nil
	}

	return slices.DeleteFunc(slices.Clone(l.budgets), func(b *budget) bool { return !b.covers(n) })
}

// check returns an error if an update of a node would exceed a limit on unavailable nodes (a budget).
func (l limits) check(n *Node) error {
	for _, b := range l.budgetsFor(n) {
		if len(b.unavailable) >= b.limit {
			return fmt.Errorf("the budget of %d unavailable nodes is used up: %s", b.limit, abbreviate(b.unavailable))
		}
	}

	return nil
}

// reserve counts a node that is about to update towards the limits on unavailable nodes.
func (l limits) reserve(n *Node) {
	for _, b := range l.budgetsFor(n) {
		b.unavailable = append(b.unavailable, n.Name+" is updating")
	}
}

// nextOpening returns when a maintenance window next opens. If the window is open at the given time, it returns when
// the window opened.
func nextOpening(w v1alpha1.MaintenanceWindow, now time.Time) (time.Time, error) {
	zone, zoneErr := time.LoadLocation(w.TimeZone)
	from, fromErr := time.Parse("15:04", w.Start)
	to, toErr := time.Parse("15:04", w.End)

	if err := errors.Join(zoneErr, fromErr, toErr); err != nil {
		return time.Time{}, err
	}

	year, month, today := now.In(zone).Date()
	for day := today - 1; day <= today+7; day++ {
		endDay := day
		if !to.After(from) {
			endDay++
		}

		start := time.Date(year, month, day, from.Hour(), from.Minute(), 0, 0, zone)
		end := time.Date(year, month, endDay, to.Hour(), to.Minute(), 0, 0, zone)
		onListedDay := len(w.Days) == 0 || slices.Contains(w.Days, start.Weekday().String())
		if end.After(now) && onListedDay {
			return start, nil
		}
	}

	return time.Time{}, errors.New("days contains no valid day of the week")
}
