package jails

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tlspu/keel/test/support/browser"
	"github.com/tlspu/keel/test/support/parts"
)

// watchedCluster is an observed cluster with keel ui in a browser, on an operator's workstation.
type watchedCluster struct {
	*observed
	browser     *browser.Browser
	url         string
	workstation string // the working directory
}

// TestUI watches real failures in Chromium, and runs the commands that the pages suggest.
func TestUI(t *testing.T) {
	t.Parallel()

	w := watch(t, bootObserved(t, shortTimings()))
	w.browser.Await(t, "#services", "db Ready 1/1 .* fast Ready 3/3 .* web Ready 3/3")

	w.watchUnreachableAgent()
	w.watchBrokenPath()
	w.watchRollback()
	w.watchHalt()
	w.watchBackup()
	w.watchOutage()
}

// watch opens the first screen.
func watch(t *testing.T, o *observed) watchedCluster {
	w := watchedCluster{observed: o, browser: browser.Start(t), workstation: t.TempDir()}

	var context object
	w.must(json.Unmarshal([]byte(w.sh("cat "+operatorContext)), &context))
	context["servers"] = []string{w.network.Forward(t, "192.0.2.2:7620")}

	data, err := json.Marshal(context)
	w.must(err)
	w.must(os.WriteFile(filepath.Join(w.workstation, "operator.json"), data, 0o600))

	w.url = browser.Serve(t, w.command("exec keel ui --backend jail --context-file operator.json"))
	w.browser.Open(t, w.url)

	return w
}

func (w watchedCluster) command(script string) *exec.Cmd {
	cmd := exec.Command("sh", "-ec", script)
	cmd.Dir = w.workstation
	cmd.Env = []string{"PATH=" + parts.Keel(w.TB) + ":" + os.Getenv("PATH")}

	return cmd
}

// obey runs a command that the page suggests, and requires a text in its output.
func (w watchedCluster) obey(pattern, want string) {
	w.Helper()

	command := w.browser.Command(w.TB, pattern)
	if out, err := w.command(command).CombinedOutput(); err != nil || !strings.Contains(string(out), want) {
		w.Errorf("%s: %v\n%s\nwant %s", command, err, out, want)
	}
}

func (w watchedCluster) shows(selector, pattern string) {
	w.Helper()
	w.browser.Await(w.TB, selector, pattern)
}

// watchUnreachableAgent stops the agent of the database. That still serves, so the page must not call it unavailable.
func (w watchedCluster) watchUnreachableAgent() {
	w.nodes[2].sh("systemctl kill --kill-whom=main -s STOP keel-jail-agent")

	w.shows("#problems", "Node down node-3 .* Service may be down db .* may still serve")
	w.browser.Screenshot(w.TB, "unreachable")
	w.expectNoFailure("while an agent is stopped")

	w.browser.Follow(w.TB, "node/node-3")
	w.shows("#events", "NodeDead")
	w.browser.Screenshot(w.TB, "node")

	w.nodes[2].sh("systemctl kill --kill-whom=main -s CONT keel-jail-agent")
	w.shows("#problems", "No problems")
	w.settle()
}

func (w watchedCluster) watchBrokenPath() {
	heal := drop(w.nodes[1], "iifname eth0 ip saddr 10.78.0.0/16 ip protocol icmp")

	w.browser.Open(w.TB, w.url)
	w.shows("#problems", "Broken path between nodes .*cannot reach the jails of node-2: .*drops packets")
	w.obey("get nodes node-. -o yaml", "brokenPaths:")
	w.browser.Screenshot(w.TB, "path")

	heal()
	w.shows("#problems", "^Problems 1 1 warning .* Certificate shop")
}

func (w watchedCluster) watchRollback() {
	web := w.site("web")
	templateOf(web)["command"] = shell("exit 3")
	w.operate(w.applying(web))

	w.browser.Open(w.TB, w.url)
	w.shows("#problems", "Update failed web .*exited with status 3")
	w.obey("rollout history service/web", "RolledBack")

	w.browser.Follow(w.TB, "service/web")
	w.shows("main", "^Service web Ready, update failed .* RolledBack .* UpdateRolledBack")
	w.browser.Screenshot(w.TB, "service")

	if problems := w.browser.Text(w.TB, "#problems"); strings.Contains(problems, "rollout undo") {
		w.Errorf("an undo would go back one revision too far: %s", problems)
	}
}

// database returns the Service db as bootObserved has declared it.
func (w watchedCluster) database() (db object) {
	w.must(json.Unmarshal([]byte(w.sh("cat db.json")), &db))
	return db
}

func (w watchedCluster) watchHalt() {
	good := w.database()

	bad := w.database()
	templateOf(bad)["command"] = shell("echo cannot migrate the schema; exit 4")
	w.operate(w.applying(bad))
	w.applying(good)

	w.browser.Open(w.TB, w.url)
	w.shows("#problems", "Service unavailable db .* Update halted db .*status 4")
	w.obey("keel logs db-0", "cannot migrate the schema")
	w.browser.Screenshot(w.TB, "halted")

	w.obey("rollout undo service/db", "is being undone")
	w.shows("#services", "db Ready 1/1")
}

// watchBackup declares a backup on a node that has no restic.
func (w watchedCluster) watchBackup() {
	w.write("/root/secret.yaml", `{apiVersion: keel/v1, kind: Secret, metadata: {name: backup},
  stringData: {RESTIC_REPOSITORY: "s3:http://192.0.2.2:1/backups", RESTIC_PASSWORD: hunter2,
    AWS_ACCESS_KEY_ID: key, AWS_SECRET_ACCESS_KEY: hunter2}}`)

	db := w.database()
	templateOf(db)["volumes"].([]any)[0].(object)["backup"] = object{"secret": "backup", "every": "1m"}
	w.fails(asOperator+"keel apply -f secret.yaml; "+w.applying(db)+" --wait", "backup/db-0-data.*restic")
	w.eventually(asOperator + "keel volume snapshot db-0-data") // it is busy during the first attempt of a backup

	w.shows("#problems", "Backup overdue db-0-data The volume has no backup. .*restic")
	w.browser.Screenshot(w.TB, "overdue")

	w.browser.Follow(w.TB, "volume/db-0-data")
	w.shows("#snapshots tbody", "-manual .* db-0-data")
	w.browser.Screenshot(w.TB, "volume")
	w.browser.ExpectNoLeaks(w.TB, "hunter2")
}

// watchOutage partitions most nodes, declares one lost, and then stops the control plane.
func (w watchedCluster) watchOutage() {
	w.browser.Open(w.TB, w.url)

	w.network.Cut(w.TB, w.nodes[1].Host)
	w.network.Cut(w.TB, w.nodes[2].Host)
	w.shows("#problems", "Failover suspended .* Node down node-2 .* Node down node-3 .* Service may be down db")
	w.browser.Screenshot(w.TB, "partition")

	w.obey("declare-lost node-3", "node-3")
	w.shows("#problems", "Service unavailable db .* Volume lost db-0-data, node-3 .* keel volume restore db-0-data")
	w.browser.Screenshot(w.TB, "lost")

	w.sh("systemctl stop keel-controlplane")
	w.shows("#problems tbody", "^No current data")
	w.fails(w.browser.Command(w.TB, "status keel-controlplane"), "inactive")
}
