package integration_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/node/anchor"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/internal/status"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/node/retention"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sdk/wire/describe"
	"github.com/bizra/bizra/storage/backup"
	"github.com/bizra/bizra/test/kit/check"
)

const tileWidth = 256

// voter is a real node whose days pass quickly. Its history has two days.
type voter struct {
	*nodetest.Node
	t *testing.T
}

func withRetention(keep retention.Keep, archive string) func(*node.Config) {
	return func(cfg *node.Config) {
		cfg.Keep = keep
		cfg.Archive = archive
	}
}

func startVoter(t *testing.T, configure func(*node.Config)) voter {
	t.Helper()
	check.E2E(t)
	t.Parallel()

	n, err := nodetest.StartWith(t.Context(), nodetest.Options{DaysAgo: 20, Configure: configure}, fsmtest.ShortHistory)
	v := voter{n, t}
	v.must(err)
	t.Cleanup(func() { v.must(n.Stop()) })
	return v
}

func (v voter) must(err error) {
	v.t.Helper()
	if err != nil {
		v.t.Fatal(err)
	}
}

// advanceDays lets a day pass for each number of entries.
func (v voter) advanceDays(entries ...int) {
	v.t.Helper()
	ctx, cancel := context.WithTimeout(v.t.Context(), check.Patience)
	defer cancel()

	for _, count := range entries {
		_, err := v.PassDay(ctx, count)
		v.must(err)
	}
}

func (v voter) status() *wire.Status {
	v.t.Helper()
	status, err := v.Running().Status()
	v.must(err)
	return status
}

func (v voter) pruneAndExpect(after string, first int64, waitsFor string) {
	v.t.Helper()
	kept := v.Running().Prune(v.t.Context())
	if got := v.status().Ledger.First; got != first || kept.WaitsFor != waitsFor {
		v.t.Fatalf("%s: the first entry is %d, with %+v; want %d, waiting for %q", after, got, kept, first, waitsFor)
	}
	v.t.Logf("%s: %s", after, describe.Retention(v.status()))
}

func (v voter) expectProblem(title string) {
	v.t.Helper()
	problems := status.Diagnose(v.status(), time.Now())
	if !slices.ContainsFunc(problems, func(p wire.Finding) bool { return strings.HasPrefix(p.Text, title) }) {
		v.t.Errorf("the problems are %+v, want %q", problems, title)
	}
}

func (v voter) backUp(dir string) {
	v.t.Helper()
	source, err := client.New(client.Config{URLs: []string{v.URL}})
	v.must(err)
	defer source.Close()

	cfg := backup.Config{Source: source, Dir: backup.Dir(dir), AllowPartial: true} // one test replaces a lost archive
	report, err := backup.Run(v.t.Context(), cfg)
	v.must(errors.Join(err, report.Err()))
}

// submitCallWithAttachment records a step with an attachment.
func (v voter) submitCallWithAttachment(text string) {
	v.t.Helper()
	attached := attachment.Attachment{Text: text}
	digest, err := attached.Digest()
	v.must(err)

	agent := v.Agent()
	open := agent.Sign(action.SessionOpen, map[string]any{"region": "a", "session": agent.AgentID}, "")
	results, err := v.Running().Submit(v.t.Context(), [][]byte{open.Canonical()})
	v.must(err)

	data := fsmtest.Transition(agent.AgentID, "computing", "tool", "Bash", "input", digest.Fields())
	step := agent.Sign(action.SessionTransition, data, results[0].Receipt.Public(0).Head)
	results, err = v.Running().Submit(v.t.Context(), [][]byte{attachment.Join(step.Canonical(), []attachment.Attachment{attached})})
	if err != nil || !results[0].Receipt.HasEntry {
		v.t.Fatalf("a step with an attachment: got %+v, %v; want an entry", results, err)
	}
}

func TestRetention_DeletesNothingUnarchived(t *testing.T) {
	archive := filepath.Join(t.TempDir(), "archive")
	v := startVoter(t, withRetention(2, archive))
	v.advanceDays(tileWidth)
	v.backUp(archive)
	v.advanceDays(tileWidth, tileWidth)
	v.submitCallWithAttachment("only the voter has this")
	v.advanceDays(tileWidth, 1, 1, 1, 1)

	v.pruneAndExpect("the backup has stopped", tileWidth, wire.WaitsForArchive)
	v.expectProblem("Pruning is 3 days overdue")

	// The node must not see the backup before it is damaged.
	away := archive + ".away"
	v.must(os.CopyFS(away, os.DirFS(archive)))
	v.backUp(away)
	v.must(os.Rename(filepath.Join(archive, "attachments"), archive+".older"))
	v.must(os.RemoveAll(archive))
	v.pruneAndExpect("the archive is unmounted", tileWidth, wire.WaitsForArchive)

	third := filepath.Join("tile", "entries", "002")
	intact, err := os.ReadFile(filepath.Join(away, third))
	v.must(err)
	v.must(os.WriteFile(filepath.Join(away, third), intact[:len(intact)/2], 0o600))
	v.must(os.Rename(filepath.Join(away, "attachments"), archive+".attachments"))
	v.must(os.Rename(archive+".older", filepath.Join(away, "attachments")))
	v.must(os.Rename(away, archive))
	v.pruneAndExpect("a tile is damaged", 2*tileWidth, wire.WaitsForArchive)

	v.must(os.WriteFile(filepath.Join(archive, third), intact, 0o600))
	v.pruneAndExpect("an attachment is missing", 3*tileWidth, wire.WaitsForArchive)

	v.must(os.RemoveAll(filepath.Join(archive, "attachments")))
	v.must(os.Rename(archive+".attachments", filepath.Join(archive, "attachments")))
	v.pruneAndExpect("the archive is repaired", 4*tileWidth, "")
}

func TestRetention_ReportsMissingArchiveEarly(t *testing.T) {
	archive := filepath.Join(t.TempDir(), "archive")
	v := startVoter(t, withRetention(90, archive))
	v.advanceDays(1)
	v.pruneAndExpect("without a backup", 0, wire.WaitsForArchive)
	v.expectProblem("Pruning is blocked")

	v.backUp(archive)
	v.pruneAndExpect("after the first backup", 0, "")
}

// Opening a named pipe blocks, as opening a file on a dead network mount does.
func TestRetention_ReportsHungArchive(t *testing.T) {
	archive := filepath.Join(t.TempDir(), "archive")
	v := startVoter(t, withRetention(2, archive))
	v.advanceDays(tileWidth)
	v.advanceDays(1, 1, 1, 1)
	v.backUp(archive)
	v.pruneAndExpect("with a backup", tileWidth, "")

	for _, name := range []string{"checkpoint", filepath.Join("tile", "entries", "000")} {
		path := filepath.Join(archive, name)
		v.must(errors.Join(os.Remove(path), syscall.Mkfifo(path, 0o600)))
	}

	region, err := client.New(client.Config{URLs: []string{v.URL}})
	v.must(err)
	defer region.Close()

	ctx, cancel := context.WithTimeout(t.Context(), check.Patience)
	defer cancel()
	if _, err := region.Bundle(ctx, "100", false); !strings.Contains(fmt.Sprint(err), "from its archive") {
		t.Errorf("the bundle of a pruned entry gets %v, want an error about the archive", err)
	}

	v.pruneAndExpect("the archive hangs", tileWidth, wire.WaitsForArchive)
	v.expectProblem("Pruning is blocked")
}

func TestRetention_ReportsPeriodBeforeFirstRound(t *testing.T) {
	check.E2E(t)
	n, err := nodetest.StartWith(t.Context(), nodetest.Options{Configure: withRetention(2, retention.NoArchive)})
	v := voter{n, t}
	v.must(err)
	t.Cleanup(func() { v.must(n.Stop()) })

	want := int(n.Document.Constitution.Limits.HistoryDays)
	if got := v.status().Retention.KeepDays; got != want {
		t.Errorf("with --keep 2d, the node says that it keeps %d days, want the %d of history_days", got, want)
	}
	if text := describe.Retention(v.status()); !strings.Contains(text, "history_days exceeds --keep") {
		t.Errorf("the status says %q, want the reason for the longer period", text)
	}
}

func TestRetention_FreesSpaceOnIdleVoter(t *testing.T) {
	const old = 10 * tileWidth
	v := startVoter(t, nil)
	v.advanceDays(old, 1, 1, 1, 1)
	v.pruneAndExpect("without --keep", 0, "")
	v.must(v.Down())

	v.Configure = withRetention(2, "")
	check.ErrorIs(t, v.Up(t.Context()), retention.ErrNeedsArchive)

	// Packing shrinks the store too, so look for the files with which the series begin.
	oldestFiles := func() (count int) {
		_ = filepath.WalkDir(filepath.Join(v.DataDir(), datadir.DirState), func(path string, _ fs.DirEntry, _ error) error {
			count += strings.Count(path, "000000000000000-")
			return nil
		})
		return count
	}

	v.Configure = withRetention(2, retention.NoArchive)
	before := oldestFiles()
	v.must(v.Up(t.Context()))
	check.Eventually(t, check.Patience, "the node prunes by itself, and removes files", func() bool {
		return v.status().Ledger.First == old && oldestFiles() < before
	})
}

func TestRetention_DeletesSetAsideCopyOfLiveLedger(t *testing.T) {
	v := startVoter(t, nil)
	v.advanceDays(1)
	v.must(v.Down())

	aside := filepath.Join(v.DataDir(), datadir.DirSetAside)
	v.must(os.CopyFS(filepath.Join(aside, "a@copy"), os.DirFS(filepath.Join(v.DataDir(), datadir.DirState))))
	v.must(os.Mkdir(filepath.Join(aside, "a@damaged"), 0o700))
	v.must(v.Up(t.Context()))
	v.advanceDays(1)

	left, err := os.ReadDir(aside)
	if err != nil || len(left) != 1 || left[0].Name() != "a@damaged" {
		t.Errorf("the stores %v are set aside (%v), want only the one that cannot be read", left, err)
	}
}

func TestRetention_CountsClockJumpAsOneDay(t *testing.T) {
	const year = 365 * nodetest.Day
	v := startVoter(t, withRetention(4, retention.NoArchive))
	v.advanceDays(tileWidth, tileWidth, 1, 1, 1)
	v.pruneAndExpect("four days and today", 0, "")

	v.Clock.Advance(year)
	v.advanceDays(tileWidth)
	v.pruneAndExpect("a year ahead", tileWidth, "")

	// Log time now runs at half speed.
	v.Clock.Advance(-year)
	for range 8 {
		v.Clock.Advance(nodetest.Day)
		v.advanceDays(1)
	}
	v.pruneAndExpect("the clock is right again", 2*tileWidth, wire.WaitsForHorizon)
	v.expectProblem("The pruning horizon is paused")
}

func TestRetention_WaitsForParentAnchor(t *testing.T) {
	parent := httptest.NewServer(http.NotFoundHandler())
	t.Cleanup(parent.Close)
	v := startVoter(t, func(cfg *node.Config) {
		withRetention(2, retention.NoArchive)(cfg)
		cfg.Parent = anchor.Parent{URLs: []string{parent.URL}, Interval: anchor.IntervalDefault}
	})

	v.advanceDays(tileWidth, 1, 1, 1, 1)
	v.pruneAndExpect("nothing is anchored", 0, wire.WaitsForParent)
}

func TestRetention_WaitsForExport(t *testing.T) {
	var works atomic.Bool
	receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if !works.Load() {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	}))
	t.Cleanup(receiver.Close)
	v := startVoter(t, func(cfg *node.Config) {
		withRetention(2, retention.NoArchive)(cfg)
		cfg.Logs.URL = receiver.URL
	})

	v.advanceDays(1)
	v.submitCallWithAttachment("the receiver lacks this")
	v.advanceDays(tileWidth, 1, 1, 1, 1)
	v.pruneAndExpect("the receiver fails", 0, wire.WaitsForExport)

	works.Store(true)
	check.Eventually(t, check.Patience, "pruning continues", func() bool {
		return v.Running().Prune(t.Context()).WaitsFor == "" && v.status().Ledger.First == tileWidth
	})
}

func TestRetention_PrunesMirrors(t *testing.T) {
	check.E2E(t)
	t.Parallel()

	fed := fsmtest.New(2, 1, fsmtest.OpenRegistration, fsmtest.Unlimited, fsmtest.ShortHistory)
	clock := &nodetest.Clock{Env: node.OSEnv()}
	must := voter{t: t}.must
	start := func(region string, keep retention.Keep, join ...string) *node.Node {
		cfg := node.Config{DataDir: fed.DataDir(t, region, 0), Listen: []string{"/ip4/127.0.0.1/tcp/0"}, Join: join, Env: clock}
		cfg.Raft.SealInterval = 20 * time.Millisecond
		withRetention(keep, retention.NoArchive)(&cfg)
		n, err := node.Start(t.Context(), cfg)
		must(err)
		t.Cleanup(func() { must(n.Close()) })
		return n
	}
	origin := start("a", retention.All)
	other := start("b", 2, origin.Addresses()...)
	must(node.AwaitReady(t.Context(), origin, other))

	agent := fed.Agent("alice", 0)
	var first, certified int64
	readMirror := func(v *fsm.View) (err error) {
		if first, err = v.Ledger().First(); err == nil {
			certified, err = v.CertifiedSize()
		}
		return err
	}

	for day, count := range []int{tileWidth, 1, 1, 1, 1} {
		clock.Advance(nodetest.Day)
		agent.NowMillis = clock.Wall().UnixMilli()
		proofs := make([][]byte, count)
		for i := range proofs {
			data := map[string]any{"region": "a", "session": fmt.Sprint("s-", day, "-", i)}
			proofs[i] = agent.Sign(action.SessionOpen, data, "").Canonical()
		}

		check.Eventually(t, check.Patience, "the proofs are committed", func() bool {
			_, err := origin.Submit(t.Context(), proofs)
			return err == nil
		})
		check.Eventually(t, check.Patience, "the mirror has their certificate", func() bool {
			return other.ReadMirror("a", readMirror) == nil && certified > int64(tileWidth+day)
		})
		other.Prune(t.Context())
	}

	if err := other.ReadMirror("a", readMirror); err != nil || first != tileWidth {
		t.Errorf("after five days, the mirror begins at %d (%v), want %d", first, err, tileWidth)
	}
}

// usedBytes returns the size of the files in a part of the data directory.
func (v voter) usedBytes(name string) (size int64) {
	v.t.Helper()
	err := filepath.WalkDir(filepath.Join(v.DataDir(), name), func(_ string, file fs.DirEntry, err error) error {
		if err != nil || file.IsDir() {
			return err
		}
		if info, err := file.Info(); err == nil { // the node may have deleted it
			size += info.Size()
		}
		return nil
	})
	v.must(err)
	return size
}

// The region is too quiet for Raft to cut its log by itself.
func TestRetention_ShrinksRaftLogAndAttachments(t *testing.T) {
	const segmentBytes = 8 << 20 // of Raft's log, which reserves a whole one
	v := startVoter(t, withRetention(2, retention.NoArchive))
	v.submitCallWithAttachment("the first day's text")
	v.advanceDays(64*tileWidth, 1)
	before := map[string]int64{}
	for _, name := range []string{".", datadir.DirRaft, datadir.DirState, "attachments"} {
		before[name] = v.usedBytes(name)
	}

	v.advanceDays(1, 1, 1, 1)
	for name, size := range before {
		t.Logf("%s: from %d to %d KiB", name, size>>10, v.usedBytes(name)>>10)
	}
	if first := v.status().Ledger.First; first != 64*tileWidth {
		t.Fatalf("the first entry is %d, want %d", first, 64*tileWidth)
	}
	if log := v.usedBytes(datadir.DirRaft); before[datadir.DirRaft] < 2*segmentBytes || log > segmentBytes+1<<20 {
		t.Errorf("Raft's log went from %d to %d bytes, want from several segments to one", before[datadir.DirRaft], log)
	}
	if attachments := v.usedBytes("attachments"); attachments >= before["attachments"] {
		t.Errorf("the attachments went from %d to %d bytes, want that the pruned one is gone", before["attachments"], attachments)
	}
}

// The archive is unmounted, and a backup begins in its mount point.
func TestRetention_ReportsArchiveStartingAtSnapshot(t *testing.T) {
	archive := filepath.Join(t.TempDir(), "archive")
	v := startVoter(t, withRetention(2, archive))
	v.advanceDays(tileWidth, 1, 1, 1, 1)
	v.backUp(archive)
	v.pruneAndExpect("with the whole archive", tileWidth, "")

	v.must(os.Rename(archive, archive+".unmounted"))
	v.backUp(archive)
	v.pruneAndExpect("with the new archive", tileWidth, "")
	v.expectProblem("The archive of a-1 is missing the entries before 256")

	v.must(errors.Join(os.RemoveAll(archive), os.Rename(archive+".unmounted", archive)))
	v.pruneAndExpect("with the whole archive again", tileWidth, "")
	if first := v.status().Retention.ArchiveFirst; first != 0 {
		t.Errorf("the whole archive is said to begin at entry %d", first)
	}
}
