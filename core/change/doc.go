// Package change groups the packages that make a change to a host safe and reversible. It has no code itself.
//
//   - transaction wraps every change. It refuses lockouts, and calls the next four packages.
//   - history stores the numbered changes, each with its undo log.
//   - health runs the checks that decide whether a change stays.
//   - watchdog is a separate process that rolls a change back unless it is committed in time.
//   - revert restores files, accounts and services from an undo log, for both a rollback and keel undo.
//   - forecast follows the steps of a dry run, and finds what the real run would refuse.
//   - historycmd implements keel history, keel undo and keel confirm.
//
// For example, keel apply of a NodeConfig with spec.rollout opens a transaction, which starts the watchdog and
// records each replaced file in the history. If the health checks then fail, revert restores those files.
package change
