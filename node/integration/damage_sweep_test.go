package integration_test

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/internal/status"
	"github.com/bizra/bizra/node/recovery"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/backup"
	"github.com/bizra/bizra/test/kit/check"
)

// unharmed is the outcome of a case in which every read succeeds, and is true.
const unharmed = "true answers"

// TestDamage_IsRefusedOrHarmless damages each kind of file in a used data directory and in its backup, in each way. The
// result must be a refusal with advice, or true answers. It finds the kinds in the directories, so a new one joins if
// [buildUsedRegion] causes it to be written. Run it with -v to see the outcomes.
//
// The voter has stopped cleanly and is alone. TestDamagedVoter_LosesNoAcknowledgedProof in test/e2e damages a voter
// that has crashed and has peers.
func TestDamage_IsRefusedOrHarmless(t *testing.T) {
	check.E2E(t)
	used := buildUsedRegion(t)

	t.Run("undamaged", func(t *testing.T) {
		archive := used.backup.write(t)
		check.NoError(t, used.auditBackup(t, archive))
		check.Equal(t, used.checkRestore(t, archive, fileDamage{}), unharmed)
		check.Equal(t, used.checkVoter(t, used.dataDir.write(t), archive), unharmed)
	})

	t.Run("data directory", func(t *testing.T) {
		cases := listDamages(t, used.dataDir, "raft/wal/N.wal", "snapshots/pointer", "state/N.sst", "attachments/N",
			"state/series-45-values.N.packed", datadir.FileCallIndex, datadir.FileMemory)
		sweep(t, cases, func(t *testing.T, damage fileDamage) string {
			dataDir := used.dataDir.write(t)
			damage.apply(t, dataDir)
			return used.checkVoter(t, dataDir, used.backup.write(t))
		})
	})

	t.Run("backup", func(t *testing.T) {
		cases := listDamages(t, used.backup, "tile/entries/N", "tile/0/N", "attachments/N", "attachments/manifest")
		sweep(t, append(cases, used.revertErasure(t)), used.checkBackup)
	})
}

// listDamages returns the cases for the oldest and the latest file of each kind, because the former may be obsolete or
// pruned. required lists kinds without which the sweep would prove little.
func listDamages(t *testing.T, tree fileTree, required ...string) (cases []fileDamage) {
	t.Helper()
	kinds := map[string][]string{}
	for _, name := range slices.Sorted(maps.Keys(tree)) {
		if tree[name] != nil {
			kinds[kindOf(name)] = append(kinds[kindOf(name)], name)
		}
	}

	t.Logf("%d kinds of files: %q", len(kinds), slices.Sorted(maps.Keys(kinds)))
	for _, kind := range required {
		if kinds[kind] == nil {
			t.Fatalf("there is no file of the kind %s", kind)
		}
	}

	for kind, names := range kinds {
		oldest, latest := names[0], names[len(names)-1]
		if oldest == latest {
			cases = append(cases, damagesOf(kind, oldest, tree[oldest], nil)...)
			continue
		}

		cases = append(cases, damagesOf("oldest "+kind, oldest, tree[oldest], tree[latest])...)
		cases = append(cases, damagesOf("latest "+kind, latest, tree[latest], tree[oldest])...)
	}
	return cases
}

// revertErasure returns the case in which a file of the backup has its content from before the erasure.
func (u *usedRegion) revertErasure(t *testing.T) fileDamage {
	t.Helper()
	for name, content := range u.unerased {
		if bytes.Contains(content, []byte(erasedMark)) && u.backup[name] != nil {
			return fileDamage{title: kindOf(name) + " revert", name: name, before: u.backup[name], after: content}
		}
	}

	t.Fatal("no file of the backup had an erased text")
	return fileDamage{}
}

// sweep runs the cases, and counts their outcomes. Under the race detector, it runs the first and a random tenth.
func sweep(t *testing.T, cases []fileDamage, run func(*testing.T, fileDamage) (outcome string)) {
	t.Helper()
	slices.SortFunc(cases, func(a, b fileDamage) int { return cmp.Compare(a.title, b.title) })
	random := rand.New(rand.NewPCG(check.Seed(t), 0))
	isLeftOut := func(fileDamage) bool { return random.IntN(check.ByTier(10, 1)) != 0 }
	cases = append(cases[:1], slices.DeleteFunc(cases[1:], isLeftOut)...)
	outcomes := make([]string, len(cases))

	// A case often waits for an election or the disk, so more run at once than `go test` would allow.
	var running sync.WaitGroup
	slots := make(chan struct{}, 6)
	for i, damage := range cases {
		slots <- struct{}{}
		running.Go(func() {
			defer func() { <-slots }()
			t.Run(strings.ReplaceAll(damage.title, "/", ":"), func(t *testing.T) {
				outcomes[i] = run(t, damage)
				t.Logf("%s: %s", damage.name, outcomes[i])
			})
		})
	}
	running.Wait()

	counts := map[string]int{}
	for _, outcome := range outcomes {
		counts[outcome]++
	}
	t.Logf("outcomes of %d cases: %v", len(cases), counts)
}

// checkAdvice fails the test unless an error says what to do.
func checkAdvice(t *testing.T, what string, err error) {
	t.Helper()
	advice := regexp.MustCompile("`bizra |(?i)\\b(restore (it|the|a)|run the backup again|copy it|use a)\\b")
	if !advice.MatchString(err.Error()) {
		t.Errorf("%s without advice: %v", what, err)
	}
}

// startCopy starts a voter, and waits until it is ready. The caller must close it, unless there is an error.
func startCopy(t *testing.T, dataDir, archive string) (*node.Node, error) {
	t.Helper()
	cfg := node.Config{DataDir: dataDir, HTTP: "127.0.0.1:0", Archive: archive}
	cfg.CallIndexPath = filepath.Join(dataDir, datadir.FileCallIndex)
	cfg.Raft.HeartbeatTimeout = 100 * time.Millisecond
	cfg.Raft.ElectionTimeout = 100 * time.Millisecond
	cfg.Raft.LeaseTimeout = 50 * time.Millisecond
	cfg.API.Open = true

	ctx, cancel := context.WithTimeout(t.Context(), check.Patience)
	defer cancel()

	n, err := node.Start(ctx, cfg)
	if err != nil {
		return nil, err
	}
	if err := node.AwaitReady(ctx, n); err != nil {
		return nil, errors.Join(err, n.Close())
	}
	return n, nil
}

// checkStaysDown checks the error with which a node has ended. Only these errors have an exit code after which systemd
// does not restart it.
func checkStaysDown(t *testing.T, err error) {
	t.Helper()
	if !errors.Is(err, datadir.ErrRejected) && !errors.Is(err, datadir.ErrUnusable) {
		t.Errorf("the node would be restarted forever: %v", err)
	}
	checkAdvice(t, "the node ends", err)
}

// checkVoter runs a voter whose data directory may be damaged.
func (u *usedRegion) checkVoter(t *testing.T, dataDir, archive string) (outcome string) {
	n, err := startCopy(t, dataDir, archive)
	if err != nil {
		checkStaysDown(t, err)
		return "does not start"
	}

	refusals := slices.Concat(u.examineReceipts(t, n), u.examine(t, n, nil))
	n.Prune(t.Context())
	closeErr := n.Close()
	if err := n.Failure(); err != nil {
		checkStaysDown(t, err)
		return "stops"
	}

	check.NoError(t, closeErr)
	for _, err := range refusals {
		checkAdvice(t, "a read fails", err)
	}
	if len(refusals) > 0 {
		return "reads fail"
	}
	return unharmed
}

// checkBackup damages the backup. It audits it, restores it, reads it as an archive, and repairs it.
func (u *usedRegion) checkBackup(t *testing.T, damage fileDamage) (outcome string) {
	archive := u.backup.write(t)
	damage.apply(t, archive)

	audited := "passes"
	auditErr := u.auditBackup(t, archive)
	if auditErr != nil {
		audited = "fails"
		checkAdvice(t, "the audit fails", auditErr)
	}

	restored := u.checkRestore(t, archive, damage)

	n, err := startCopy(t, u.dataDir.write(t), archive)
	check.NoError(t, err)
	defer func() { check.NoError(t, n.Failure(), n.Close()) }()

	read := u.checkArchive(t, n, damage)
	if auditErr == nil && (restored != unharmed || read != unharmed) {
		t.Errorf("the audit passes, but the restore has the outcome %q, and the archive %q", restored, read)
	}

	repaired := u.checkRepair(t, n, archive, damage)
	return fmt.Sprintf("(audit: %s, restore: %s, archive: %s, repair: %s)", audited, restored, read, repaired)
}

// auditBackup fails as `bizra ledger audit --backup` does.
func (u *usedRegion) auditBackup(t *testing.T, dir string) error {
	cfg := audit.Config{Source: backup.Dir(dir), Document: u.document}
	report, _, err := recovery.Audit(t.Context(), t.TempDir(), cfg)
	if err == nil && len(report.MissingInputs.Unaccepted) > 0 {
		return fmt.Errorf("%v: run the backup again with --all", report.MissingInputs)
	}
	return err
}

// checkRestore recovers the region from a backup alone, and reads it.
func (u *usedRegion) checkRestore(t *testing.T, dir string, damage fileDamage) (outcome string) {
	var notes string
	cfg := recovery.Config{
		DataDir:  filepath.Join(t.TempDir(), "restored"),
		Backup:   backup.Dir(dir),
		Trusted:  u.document,
		Operator: u.operator,
		Notef:    func(format string, args ...any) { notes += fmt.Sprintf(format+"\n", args...) },
	}

	restore, err := recovery.Open(t.Context(), cfg)
	if err == nil {
		err = errors.Join(restore.Commit(t.Context()), restore.Close())
	}
	if err != nil {
		checkAdvice(t, "the restore fails", err)
		return "refused"
	}

	n, err := startCopy(t, cfg.DataDir, "")
	check.NoError(t, err)
	defer func() { check.NoError(t, n.Failure(), n.Close()) }()

	outcome = unharmed
	refusals := u.examine(t, n, func(proof acknowledged) bool {
		if damage.touches(proof.text) {
			outcome = "loses the damaged attachments"
		}
		return damage.touches(proof.text)
	})
	if outcome != unharmed && !strings.Contains(notes, damage.name) {
		t.Errorf("the restore loses attachments, but does not name the damaged file: %q", notes)
	}

	if damage.name == "" && notes != "" {
		t.Errorf("the restore of an intact backup has the notes %q", notes)
	}

	if restore.Report.First == 0 {
		check.NoError(t, refusals...)
		return outcome
	}
	if !strings.Contains(notes, damage.name) {
		t.Errorf("the restore omits entries, but does not name the damaged file: %q", notes)
	}
	return "starts at a snapshot"
}

// archiveFault returns the fault that `bizra status` reports for a node's archive, or "".
func archiveFault(n *node.Node) string {
	for _, finding := range status.Diagnose(check.Must(n.Status()), time.Now()) {
		if finding.Code == "archive-unreadable" && finding.Severity == wire.SeverityFault {
			return finding.Advice
		}
	}
	return ""
}

// checkArchive reads a voter whose archive is damaged.
func (u *usedRegion) checkArchive(t *testing.T, n *node.Node, damage fileDamage) (outcome string) {
	refusals := u.examine(t, n, nil)
	n.Prune(t.Context())
	fault := archiveFault(n)
	if len(refusals) == 0 && fault == "" {
		return unharmed
	}

	if !strings.Contains(fault, damage.name) {
		t.Errorf("%d reads fail, and the fault is %q, want one that names %s", len(refusals), fault, damage.name)
	}
	checkAdvice(t, "the status has a fault", errors.New(fault))
	return "fault"
}

// checkRepair runs `bizra ledger backup --all` against a voter that uses the backup as its archive.
func (u *usedRegion) checkRepair(t *testing.T, n *node.Node, dir string, damage fileDamage) (outcome string) {
	cfg := backup.Config{Source: newImpatientClient(t, n.HTTPAddress()), Dir: backup.Dir(dir), All: true}
	report, err := backup.Run(t.Context(), cfg)

	// The checkpoint says which ledger the backup belongs to, so only the operator may give it up.
	if damage.name == "checkpoint" && err != nil && strings.Contains(err.Error(), "out of the backup") {
		check.NoError(t, os.Remove(filepath.Join(dir, damage.name)))
		report, err = backup.Run(t.Context(), cfg)
	}

	// The archive had the only copy of the pruned entries.
	if damage.name == "tile/entries/000" {
		if err = cmp.Or(err, report.Err()); err == nil {
			t.Fatal("the repair succeeds without the pruned entries")
		}
		checkAdvice(t, "the repair fails", err)
		return "refused"
	}
	check.NoError(t, err)

	outcome = "complete"
	isLossReported := report.Lost > 0
	if isLossReported {
		outcome = "reports a loss"
		check.ErrorIs(t, report.Err(), backup.ErrIncomplete)

		cfg.All = false
		report, err = backup.Run(t.Context(), cfg)
	}
	check.NoError(t, err, report.Err(), u.auditBackup(t, dir))

	// The voter still has the text of a pruned memory, so only the input of a call may be lost.
	check.NoError(t, u.examine(t, n, func(proof acknowledged) bool {
		return isLossReported && proof.isCall && proof.index() <= u.lastExpired && damage.touches(proof.text)
	})...)
	n.Prune(t.Context())
	check.Equal(t, archiveFault(n), "")
	return outcome
}
