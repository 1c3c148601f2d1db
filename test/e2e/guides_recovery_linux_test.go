package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/wrongclock"
)

const (
	// daysOfHistory is enough for a region with history_days 2 to prune the first of them.
	daysOfHistory = 7
	// oldEntry is the entry of which the guide makes a bundle.
	oldEntry = 100
	// serverDir is the data directory in the home of a server.
	serverDir = ".bizra/nodes/server"
	// thiefVariable makes the test play a thief on another host. It has the multiaddr of the voter to lie to.
	thiefVariable = "BIZRA_TEST_LIE_TO"
)

// TestGuides_Recovery follows each recovery guide word for word. The region is closed, one of four, seven
// days old, and has pruned its first entries. Each guide begins with what the one before has left, so the last one
// recovers a region that was recovered and readmitted four times before.
func TestGuides_Recovery(t *testing.T) {
	if victim := os.Getenv(thiefVariable); victim != "" {
		playThief(t, victim)
		return
	}

	t.Parallel()
	tour := &recoveryTour{hostsTour: newHostsTour(t)}
	tour.buildOldFederation()

	tour.replaceVoter()
	tour.loseMostDisks()
	tour.renewKeys()
	tour.revertVoters()
	tour.convictRegion()
	tour.loseAllButReadReplica()
	tour.loseEverything()
	tour.loseTwoRegions()
}

func (r *recoveryTour) loseTwoRegions() {
	r.step("two other regions are lost")
	r.destroy("ap", "af")
	r.run("admin", "bizra session step backlog --command true")

	r.copyOperatorFile("second", "acme-eu-recovery.key")
	r.run("us", fmt.Sprintf("cp -p '%s' .", r.find("us-admin", "acme-us-recovery.key")))
	r.followSection("federation.md", "Restart without the lost regions")
	r.followSection("federation.md", "Accept a restart")
	r.wantBundle("backlog")
}

func (r *recoveryTour) replaceVoter() {
	r.step("a voter is replaced")
	r.destroy("second")
	r.followSection("backup.md", "Replace a failed voter")
	r.checkResult("first")
}

func (r *recoveryTour) loseMostDisks() {
	r.step("most disks are lost")
	r.destroy("third", "fourth")
	r.stop("first")
	r.copyOperatorFile("first", "acme-eu-recovery.key")
	r.followSection("backup.md", "Recover a region after most disks are lost")
	r.finishRecovery("first")
}

func (r *recoveryTour) renewKeys() {
	r.step("the region gets new keys")
	steps := r.sectionSteps("federation.md", "Rotate a region's keys")

	// The first command fails on purpose.
	creating := r.start(steps[0])
	for _, line := range steps[0].want {
		r.expect(creating, line)
	}
	r.await(creating, "its end", creating.hasEnded)

	for _, host := range []string{"first", "second", "third"} {
		r.run(host, fmt.Sprintf("cp -p '%s'/* %s", filepath.Join(r.homes, "admin", "keys"), serverDir))
	}

	was := check.Must(r.status("first")).Document.Version
	r.follow(steps[1:])
	r.awaitStatus("first", "the keys are active", func(s *wire.Status) bool { return s.Document.Version > was })
	r.checkResult("first")
}

func (r *recoveryTour) revertVoters() {
	r.step("all voters are reverted")
	voters := []string{"first", "second", "third"}
	onEach := func(command string) {
		r.stop(voters...)
		for _, host := range voters {
			r.run(host, command)
		}
		r.restart(voters...)
	}

	onEach("cp -a " + serverDir + " copy")
	r.attestEverywhere("first", "reverted")
	onEach("rm -r " + serverDir + " && mv copy " + serverDir)
	r.awaitStatus("first", "the loss is known", func(s *wire.Status) bool { return s.ReasonCode == "entries-lost" })

	r.stop(voters...)
	r.followSection("backup.md", "A region has lost attested entries")
	r.erase("second", "third")
	r.finishRecovery("first")
	r.wantBundle("reverted")
}

// convictRegion follows "A region signed conflicting statements", which has no commands of its own.
func (r *recoveryTour) convictRegion() {
	r.step("a thief has a voter's disk")
	addresses := check.Must(r.status("us")).Addresses
	victim := addresses[slices.IndexFunc(addresses, func(address string) bool {
		return strings.HasPrefix(address, "/ip4/") && !strings.HasPrefix(address, "/ip4/127.")
	})]

	r.stop("third")
	r.mountBackup("third")
	r.run("third", fmt.Sprintf("BIZRA_E2E=1 %s=%s '%s' -test.run '^%s$'",
		thiefVariable, victim, check.Must(os.Executable()), r.t.Name()))
	r.awaitStatus("first", "the region is in evidence", func(s *wire.Status) bool { return s.Attestation.Evidence })

	r.stop("second")
	r.stop("first")
	r.followSection("backup.md", "Recover a region after most disks are lost")
	r.erase("second", "third")
	r.finishRecovery("first")
}

// playThief signs another ledger than the one in the backup. It runs in the home and the network of a stopped voter.
func playThief(t *testing.T, victim string) {
	stolen, err1 := datadir.Open(serverDir)
	note, err2 := os.ReadFile("backup/eu/checkpoint")
	check.NoError(t, err1, err2)
	sendOtherRoot(t, stolen, check.Must(checkpoint.ParseUnverified(note)), "us", victim)
}

func (r *recoveryTour) loseAllButReadReplica() {
	r.step("only a read replica survives")
	r.follow([]hostStep{
		{host: "admin", command: "bizra invite read-replica --name reports", want: []string{"bizra node --join bz1m…"}},
		{host: "reports", command: "bizra node --join bz1m…", want: []string{"listening reports …"}},
	})
	size := r.attestEverywhere("first", "only-in-replica")
	r.awaitStatus("reports", "it has all entries", func(s *wire.Status) bool { return s.Ledger.Size >= size })

	r.destroy("first", "second", "third")
	r.stop("reports")
	r.copyOperatorFile("reports", "acme-eu-recovery.key")
	r.mountBackup("reports")
	r.followSection("backup.md", "Recover a region from a read replica")
	r.finishRecovery("reports")
	r.wantBundle("only-in-replica")
}

func (r *recoveryTour) loseEverything() {
	r.step("all disks are lost, and the backup lacks attested entries")
	r.run("admin", "bizra ledger backup --out backup/eu")
	r.attestEverywhere("reports", "only-in-mirrors")
	r.destroy("reports", "second", "third")
	r.copyOperatorFile("new", "acme-eu-recovery.key")
	r.copyOperatorFile("new", "federation.json")
	r.mountBackup("new")
	r.followSection("backup.md", "Restore a region from a backup")
	r.finishRecovery("new")
	r.wantBundle("only-in-mirrors")
}

// attestEverywhere opens a session, and waits until region us has its certificate. It returns the size of the ledger.
func (r *recoveryTour) attestEverywhere(voter, session string) (size int64) {
	r.run("admin", "bizra session step "+session+" --command true --wait attested")
	r.awaitStatus(voter, voter+" has the certificate", func(s *wire.Status) bool {
		size = s.Ledger.Size
		return s.Ready && s.Attestation.Attested == size
	})

	// The other regions are a quorum without us, so its mirror may get the certificate before the entry.
	isKnown := func(mirror wire.RegionStatus) bool {
		return mirror.Region == "eu" && min(mirror.Attested, mirror.Size) >= size
	}
	r.awaitStatus("us", "us has it", func(s *wire.Status) bool { return slices.ContainsFunc(s.Regions, isKnown) })
	return size
}

// wantBundle checks that a session has outlived a recovery.
func (r *recoveryTour) wantBundle(session string) {
	r.run("admin", fmt.Sprintf("bizra bundle --session %s --out %[1]s.json && bizra verify %[1]s.json", session))
}

// recoveryTour does what the guides say in prose, and what fate does.
type recoveryTour struct {
	*hostsTour
	backup string // a directory that the hosts share
}

func (r *recoveryTour) step(name string) { r.t.Logf("%s: %s", time.Now().Format(time.TimeOnly), name) }

func (r *recoveryTour) sectionSteps(guide, heading string) []hostStep {
	steps := parseHostSteps(readSection(r.t, guide, heading))
	if len(steps) == 0 {
		r.t.Fatalf("the section %q of %s has no commands", heading, guide)
	}
	return steps
}

func (r *recoveryTour) followSection(guide, heading string) { r.follow(r.sectionSteps(guide, heading)) }

// run runs a command that no guide has, and waits for its success.
func (r *recoveryTour) run(host, command string) {
	r.follow([]hostStep{{host: host, command: command}})
}

// buildOldFederation follows the guides some days ago, and then lets the days pass.
func (r *recoveryTour) buildOldFederation() {
	r.backup = r.t.TempDir()
	r.mountBackup("admin")
	r.setDate(daysOfHistory)

	r.step("the federation is created")
	r.followSection("operations.md", "Set up a region of three servers")
	r.run("admin", `printf 'version: 1\nextends: default\nlimits: {history_days: 2}\n' > short.yaml &&
		bizra constitution apply short.yaml --yes`)
	bootstrap := r.sectionSteps("federation.md", "Set up a federation")
	r.follow(bootstrap[:firstCheck(bootstrap)])
	r.submit("first-day", ledger.TileWidth)

	r.settings = []string{"BIZRA_NODE_KEEP=2d", "BIZRA_NODE_ARCHIVE=" + filepath.Join(r.backup, "eu")}

	// A node prunes soon after its start, and then only once a minute.
	servers := []string{"first", "second", "third", "us", "ap", "af"}
	for daysAgo := daysOfHistory - 1; daysAgo >= 0; daysAgo-- {
		r.step(fmt.Sprint(daysAgo, " days ago"))
		r.stop(servers...)
		r.setDate(daysAgo)
		r.restart(servers...)

		r.submit(fmt.Sprint("day-", daysAgo), 2)
		r.run("admin", "bizra ledger backup --out backup/eu")
		r.awaitPruning("first")
	}
}

// restart starts the stopped nodes of some hosts.
func (r *recoveryTour) restart(hosts ...string) {
	for _, host := range hosts {
		r.run(host, "bizra node --data-dir ~/"+serverDir)
	}
	for _, host := range hosts {
		r.expect(r.nodes[host], "listening …")
	}
}

// setDate sets the clock of all later commands.
func (r *recoveryTour) setDate(daysAgo int) {
	r.programs = builtPrograms(r.t).dir
	if daysAgo > 0 {
		r.programs = filepath.Dir(wrongclock.Copy(r.t, builtPrograms(r.t).bizra, -time.Duration(daysAgo)*24*time.Hour).Path)
	}
}

// submit opens sessions in region eu, and waits until they are attested.
func (r *recoveryTour) submit(prefix string, sessions int) {
	r.run("admin", fmt.Sprintf(`seq -f '{"action":"session.open","data":{"session":"%s-%%g"}}' %d |
		bizra submit --wait attested - > receipts`, prefix, sessions))
}

// awaitPruning waits until the node of a host has pruned what it may today.
func (r *recoveryTour) awaitPruning(host string) {
	journal := filepath.Join(r.homes, host, serverDir, datadir.FileRetention)
	Await(r.t, "wait until "+host+" has pruned", func(context.Context) error {
		info, err := os.Stat(journal)
		if err == nil && info.ModTime().Before(r.nodes[host].began) {
			err = fmt.Errorf("%s is from before the start", journal)
		}
		return err
	})
}

// status returns the status of the node on a host.
func (r *recoveryTour) status(host string) (status wire.Status, err error) {
	socket := r.find(host, "api.sock")
	out, err := r.command(host, "bizra status --json --node unix://"+socket).Output()
	if len(out) == 0 {
		return status, fmt.Errorf("bizra status on %s: %w", host, err)
	}

	err = json.Unmarshal(out, &status)
	return status, err
}

func (r *recoveryTour) awaitStatus(host, what string, holds func(*wire.Status) bool) {
	Await(r.t, "wait until "+what, func(context.Context) error {
		status, err := r.status(host)
		if err == nil && !holds(&status) {
			err = fmt.Errorf("%s reports %+v, %+v, %+v", host, status.Findings, status.Ledger, status.Retention)
		}
		return err
	})
}

// finishRecovery follows the sections that are the same for every recovery. survivor is the host of the only voter.
func (r *recoveryTour) finishRecovery(survivor string) {
	for _, host := range []string{"us", "ap", "af"} {
		r.awaitStatus(host, host+" has the request", func(s *wire.Status) bool { return len(s.Readmissions) > 0 })
	}
	r.followSection("federation.md", "Readmit a recovered region")
	r.awaitStatus(survivor, "the region is readmitted", func(s *wire.Status) bool { return !s.Recovery.NeedsReadmission })
	r.followSection("backup.md", "After a restore")

	r.mountBackup("second")
	r.mountBackup("third")
	steps := r.sectionSteps("backup.md", "Finish a recovery")
	r.follow(steps[:firstCheck(steps)])
	r.checkResult(survivor)
}

// firstCheck returns the position of the step with which a guide begins to check its result.
func firstCheck(steps []hostStep) int {
	return slices.IndexFunc(steps, func(s hostStep) bool { return strings.HasPrefix(s.command, "bizra session step") })
}

// checkResult gets a new proof attested, and verifies a bundle of an old entry. The voter on a host has pruned that,
// unless it was restored from a backup.
func (r *recoveryTour) checkResult(voter string) {
	if voter == "new" {
		r.awaitStatus(voter, "the restore has every entry", func(s *wire.Status) bool { return s.Ledger.First == 0 })
	} else {
		r.awaitStatus(voter, voter+" has pruned the old entry", func(s *wire.Status) bool { return s.Ledger.First > oldEntry })
	}
	r.run("admin", "rm -f new.json old.json")

	steps := r.sectionSteps("backup.md", "Finish a recovery")
	r.follow(steps[firstCheck(steps):])
}

// stop stops the nodes of some hosts, as Ctrl-C does.
func (r *recoveryTour) stop(hosts ...string) { r.signal(syscall.SIGINT, hosts) }

// destroy kills the nodes of some hosts, and erases their disks.
func (r *recoveryTour) destroy(hosts ...string) {
	r.signal(syscall.SIGKILL, hosts)
	r.erase(hosts...)
}

func (r *recoveryTour) erase(hosts ...string) {
	for _, host := range hosts {
		check.NoError(r.t, os.RemoveAll(filepath.Join(r.homes, host)))
	}
}

func (r *recoveryTour) signal(signal syscall.Signal, hosts []string) {
	for _, host := range hosts {
		check.NoError(r.t, r.nodes[host].command.Process.Signal(signal))
	}
	for _, host := range hosts {
		r.await(r.nodes[host], "its end", r.nodes[host].hasEnded)
	}
}

// find returns the path of a file somewhere in the home of a host.
func (r *recoveryTour) find(host, name string) (found string) {
	// A running node deletes files meanwhile, so errors do not count.
	_ = filepath.WalkDir(filepath.Join(r.homes, host), func(path string, _ fs.DirEntry, _ error) error {
		if filepath.Base(path) == name {
			found = path
		}
		return nil
	})
	if found == "" {
		r.t.Fatalf("%s has no file %s", host, name)
	}
	return found
}

// copyOperatorFile copies a file of the operator to a server.
func (r *recoveryTour) copyOperatorFile(host, name string) {
	r.run(host, fmt.Sprintf("cp -p '%s' .", r.find("admin", name)))
}

func (r *recoveryTour) mountBackup(host string) {
	r.run(host, fmt.Sprintf("ln -s '%s' backup", r.backup))
}
