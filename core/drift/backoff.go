package drift

import "time"

// Backoff computes the exponential delay between restarts of a failing target. Each start doubles the delay, up to
// Max. The delay is reset once the target has run without interruption for Reset. The caller stores the BackoffState.
type Backoff struct {
	Min   time.Duration
	Max   time.Duration
	Reset time.Duration
}

// BackoffState is the current Backoff delay of one target. The zero value means "never failed".
type BackoffState struct {
	Delay time.Duration `json:"delay"` // the delay that follows the next start; 0 means Min
	Until time.Time     `json:"until"` // no start before this time
	Up    time.Time     `json:"up"`    // since when the target has been seen running; zero if it is not running
}

// Started returns the new state after the target was started at the given time. It does not matter whether the start
// succeeded: a process that started may still fail.
func (b Backoff) Started(s BackoffState, now time.Time) BackoffState {
	delay := min(max(s.Delay, b.Min), b.Max)
	return BackoffState{Delay: min(2*delay, b.Max), Until: now.Add(delay)}
}

// Seen returns s updated with whether the target is running at time now. Once the target has run
// continuously for b.Reset, the restart delay is reset.
func (b Backoff) Seen(s BackoffState, running bool, now time.Time) BackoffState {
	switch {
	case !running:
		s.Up = time.Time{}
	case s.Up.IsZero() || now.Before(s.Up):
		s.Up = now
	case now.Sub(s.Up) >= b.Reset:
		return BackoffState{Up: s.Up}
	}

	return s
}

// Ready reports whether a start is allowed at the given time. If the clock went back, the wait is still at most b.Max.
func (b Backoff) Ready(s BackoffState, now time.Time) bool {
	return !now.Before(s.Until) || s.Until.Sub(now) > b.Max
}
