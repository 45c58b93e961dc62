package jails

import (
	"fmt"
	"maps"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"
)

// update applies good versions of web and fast, which must fail no request.
func (o *observed) update() {
	o.Helper()

	web := o.applying(o.site("web"))
	version := fmt.Sprintf("version-%d ", o.versions)
	o.operate(o.applying(o.site("fast")) + "; " + web + " --wait -f fast.json")

	// Keel has reported success, so the users must have the new version.
	for range streak {
		page, err := send(o.Context(), o.fromJail(1), http.MethodGet, "http://web.svc.keel./", "")
		if !strings.HasPrefix(page, version) {
			o.Errorf("after the update to %s: got %q, %v", version, page, err)
		}
	}

	o.expectNoFailure("during a good update")
}

// TestSoakUpdates makes two updates of two services each, or 25 with KEEL_SOAK=1.
func TestSoakUpdates(t *testing.T) {
	t.Parallel()

	rounds := 2
	if os.Getenv("KEEL_SOAK") == "1" {
		rounds = 25
	}

	o := bootObserved(t, shortTimings())
	for round := 1; round <= rounds && !t.Failed(); round++ {
		o.update()
		t.Logf("%d updates and %d requests so far", 2*round, o.requests())
	}
}

// A badVersion is a change of web that must be rolled back.
type badVersion struct {
	name     string
	cause    string // in the error of keel apply
	template object // the fields that it changes
	serves   bool   // for a while, so that a request may fail when it stops
}

func shell(script string) []string { return []string{"/bin/sh", "-c", script} }

func badVersions() []badVersion {
	const nginx = "nginx -g 'daemon off;'"

	return []badVersion{
		{
			name:     "it exits at once",
			cause:    "exited with status 3",
			template: object{"command": shell("exit 3")},
		},
		{
			name:     "it passes its probe, and exits later",
			cause:    "exited with status 4",
			template: object{"command": shell(nginx + " & sleep 3; exit 4")},
			serves:   true,
		},
		{
			name:     "it has no probe, and listens on the wrong port",
			cause:    "no progress .* connection refused",
			template: object{"files": nginxConfig("listen 81;")},
		},
		{
			name:     "it has no probe, and answers 500 behind an Ingress",
			cause:    "no progress .* HTTP status 500",
			template: object{"files": nginxConfig("return 500;")},
		},
		{
			name:  "it fails its probe",
			cause: "no progress .* HTTP status 500",
			template: object{
				"files":          nginxConfig("return 500;"),
				"readinessProbe": object{"httpGet": object{"path": "/", "port": 80}},
			},
		},
		{
			name:  "it stops listening, but keeps running",
			cause: "no progress .* connection refused",
			template: object{
				"command":         shell("timeout 2 " + nginx + "; sleep 1d"),
				"readinessProbe":  object{"tcpSocket": object{"port": 80}, "periodSeconds": 1, "failureThreshold": 1},
				"stopGracePeriod": "1s",
			},
			serves: true,
		},
		{
			name:  "it fails its liveness probe",
			cause: "liveness probe failed|was restarted",
			template: object{
				"livenessProbe": object{"tcpSocket": object{"port": 81}, "initialDelaySeconds": 2, "failureThreshold": 1},
			},
			serves: true,
		},
		{
			name:     "its command is missing",
			cause:    "No such file",
			template: object{"command": []string{"/missing"}},
		},
		{
			name:     "its user is missing",
			cause:    "nobdy",
			template: object{"user": "nobdy"},
		},
		{
			name:     "it runs out of memory",
			cause:    "status 137|OOMKilled",
			template: object{"command": shell("exec dd if=/dev/zero of=/dev/null bs=200M")},
		},
		{
			name:     "it fits no node",
			cause:    "insufficient cpu",
			template: object{"resources": object{"cpu": "64", "memory": "64M"}},
		},
	}
}

// tryBadVersion checks that keel apply fails, and that all replicas keep running.
func (o *observed) tryBadVersion(bad badVersion) {
	o.Helper()

	before := fmt.Sprint(o.processes("web"))

	service := o.site("web")
	maps.Copy(templateOf(service), bad.template)

	if o.timings.service != nil { // the defaults stay as they are
		specOf(service)["minReadySeconds"] = 5
		specOf(service)["progressDeadlineSeconds"] = 4
	}

	o.fails(asOperator+o.applying(service)+" --wait", "was rolled back to revision .*("+bad.cause+")")
	failed := time.Now()
	o.settle()

	if after := fmt.Sprint(o.processes("web")); after != before {
		o.Errorf("%s: the replicas were %s, and are now %s", bad.name, before, after)
	}

	if bad.serves {
		o.expectRecovery(bad.name, failed, nobody)
	} else {
		o.expectNoFailure(bad.name)
	}
}

func TestBadVersions(t *testing.T) {
	t.Parallel()

	o := bootObserved(t, shortTimings(), "nginx:moving", "checked:1")
	for _, bad := range badVersions() {
		o.tryBadVersion(bad)
	}

	o.prints(asOperator+"keel rollout history service/web", `1 \(current\) .* Complete(?s:.*)12 .* RolledBack .* insufficient cpu`)
	o.prints("journalctl -u keel-controlplane | grep -c UpdateRolledBack", "^11$")
	o.fails(asOperator+"keel rollout status service/web", "revision 12 was rolled back")

	o.imageThatCannotBePulled()
	o.tagThatHasMoved()
	o.imageThatFailsItsHealthcheck()
}

func (o *observed) imageThatCannotBePulled() {
	const toMoving = "sed s/nginx:1.27/nginx:moving/ db.json | keel apply --wait -f -"

	heal := drop(o.nodes[2], "tcp sport 5000")
	o.fails(asOperator+toMoving, "revision 2 has halted: db-0: node node-3: pull image")
	o.expectNoFailure("while the database cannot pull its image")

	heal()
	o.operate(toMoving)
	o.awaitStreaks(time.Minute, nobody)
	o.takeFailures()
	o.checkRows()
}

func (o *observed) tagThatHasMoved() {
	const variable = asOperator + "keel exec service/web -- sh -c 'echo $TAG'"

	service := o.site("web")
	templateOf(service)["image"] = registry + "/library/nginx:moving"
	apply := asOperator + o.applying(service) + " --wait"
	o.sh(apply)

	o.push("nginx:second", "nginx:moving")
	o.prints(apply, "unchanged")
	o.sh(apply + " --recreate")
	o.prints(variable, "^nginx:second$")

	o.push("nginx:third", "nginx:moving")
	o.operate(o.commands(clusterGuide, "Restart a service"))
	o.prints(variable, "^nginx:third$")

	o.operate(o.commands(clusterGuide, "Undo an update"))
	o.prints(variable, "^nginx:second$")
	o.expectNoFailure("during restarts")
}

// imageThatFailsItsHealthcheck updates a Service without a port, whose readiness probe comes with its image.
func (o *observed) imageThatFailsItsHealthcheck() {
	const nginx = "exec nginx -g 'daemon off;'"

	worker := o.service("worker", 1, "")
	delete(specOf(worker), "port")

	template := templateOf(worker)
	template["image"] = registry + "/library/checked:1"
	template["command"] = shell(nginx)

	o.operate(o.applying(worker) + " --wait")
	before := fmt.Sprint(o.processes("worker"))

	template["command"] = shell("(sleep 3; touch /broken) & " + nginx)
	specOf(worker)["minReadySeconds"] = 5
	specOf(worker)["progressDeadlineSeconds"] = 12

	o.fails(asOperator+o.applying(worker)+" --wait", "was rolled back to revision 1.*HEALTHCHECK")
	o.settle()

	if after := fmt.Sprint(o.processes("worker")); after != before {
		o.Errorf("the worker was %s, and is now %s", before, after)
	}

	// A port that accepts connections does not make up for it.
	specOf(worker)["port"] = 80
	specOf(worker)["minReadySeconds"] = 0
	template["command"] = shell("touch /broken; " + nginx)

	o.fails(asOperator+o.applying(worker)+" --wait", "was rolled back to revision 1.*HEALTHCHECK")

	// It breaks only after its update.
	template["command"] = shell("true; " + nginx)

	o.operate(o.applying(worker) + " --wait; keel exec service/worker -- touch /broken")
	o.eventually(asOperator + "keel rollout history service/worker | grep '^4 .*RolledBack.*HEALTHCHECK'")
}

// TestDefaultTimings repeats the faults that once caused outages, with no setting changed.
func TestDefaultTimings(t *testing.T) {
	t.Parallel()

	o := bootObserved(t, defaultTimings())

	silently(pauseAgent)(o, 2)
	silently(stopAgent)(o, 2)
	silently(blockHeartbeats)(o, 0)
	silently(blockAllHeartbeats)(o, 0)
	o.prints(asOperator+o.commands(clusterGuide, "See what has happened"), "(?s)NodeDead.*JailMoved.*NodeAlive.*MovesSuspended")

	exitsLater := badVersions()[1]
	exitsLater.template = object{"command": shell("nginx -g 'daemon off;' & sleep 8; exit 4")}
	o.tryBadVersion(exitsLater)
	o.tryBadVersion(badVersions()[2])
	o.tryBadVersion(failsBehindASlowProbe())
	o.checkRows()
}

// failsBehindASlowProbe counts as ready for half a minute, because its probe has the default settings.
func failsBehindASlowProbe() badVersion {
	return badVersion{
		name:  "it passes its probe once, and then only returns errors",
		cause: "no progress .* HTTP status 500",
		template: object{
			"command":        shell("(sleep 3; touch /broken) & exec nginx -g 'daemon off;'"),
			"files":          nginxConfig(`if (-f /broken) { return 500; } return 200 "version-x";`),
			"readinessProbe": object{"httpGet": object{"path": "/", "port": 80}},
		},
		serves: true,
	}
}
