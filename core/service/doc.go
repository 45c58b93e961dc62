// Package service groups the packages that control the services of a host. It has no code itself.
//
//   - systemd reads the state of units, starts and stops them, and verifies that they stay up.
//   - rcd controls FreeBSD's rc.d services, and describes their state in systemd's terms.
//   - restart uses systemd or rcd to restart services after a change. It records pending restarts in a journal, so
//     that they survive a crash of Keel.
//
// The handler for resources of the type "service" is in plugins/service.
package service
