package region

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/consensus/attachmentstore"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/test/kit/check"
)

// newSurvivorDataDir creates the data directory of one of three voters. Its log has five proofs, and its state has
// applied three of them.
func newSurvivorDataDir(t *testing.T) string {
	t.Helper()
	dataDir := t.TempDir()
	log, err := openLog(&disk{}, filepath.Join(dataDir, raftName), slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}

	three := raft.Configuration{}
	for i := range 3 {
		id := fmt.Sprintf("node-%d", i+1)
		three.Servers = append(three.Servers, raft.Server{ID: raft.ServerID(id), Address: raft.ServerAddress(id)})
	}

	logs := []*raft.Log{{Index: 1, Term: 1, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(three)}}
	var commands []fsm.Command
	for i := uint64(2); i <= 6; i++ {
		data := fsm.EncodeProofs(1, [][]byte{fmt.Appendf(nil, "proof %d", i)})
		logs = append(logs, &raft.Log{Index: i, Term: 2, Data: data})
		commands = append(commands, fsm.Command{Index: i, Term: 2, Data: data})
	}

	state, err := openFake(filepath.Join(dataDir, stateName))
	if err != nil {
		t.Fatal(err)
	}

	_, err = state.Apply(commands[:3])
	if err := errors.Join(err, state.Sync(), log.SetUint64([]byte(currentTermKey), 2)); err != nil {
		t.Fatal(err)
	}

	for _, entry := range logs {
		check.NoError(t, log.StoreLog(entry))
	}
	check.NoError(t, log.Close())
	return dataDir
}

func copyFake(from, to string) error {
	state, err := openFake(from)
	if err != nil {
		return err
	}
	return state.Checkpoint(to)
}

var errRecovered = errors.New("the region is recovered already")

// recoverVoter recovers the region from a voter's data directory, as package node/recovery does.
func recoverVoter(d *disk, dataDir string) error {
	r, err := openRecovery(d, dataDir, "node-1", copyFake, slog.New(slog.DiscardHandler))
	if err != nil {
		return err
	}

	if r.Alone {
		return errors.Join(errRecovered, r.Close())
	}

	state, err := openFake(r.Dir)
	if err == nil {
		err = r.Replay(state)
	}
	if err == nil {
		_, err = state.Apply([]fsm.Command{
			{Index: r.Index, Term: r.Term, Data: fsm.EncodeProofs(1, [][]byte{[]byte("generation")})},
		})
	}

	if err == nil {
		err = errors.Join(state.Sync(), r.PrepareAttachments(attachmentstore.Repair{}), r.Install(r.Index))
	}
	return errors.Join(err, r.Close())
}

// Each step of a recovery is interrupted once. The data directory must then be unchanged, so that the command can be
// repeated, or be recovered.
func TestRecovery_SurvivesCrashAtEachStep(t *testing.T) {
	crashed := 0
	before := 0
	after := 0
	for stop := 1; ; stop++ {
		dataDir := newSurvivorDataDir(t)
		var steps []string
		err := recoverVoter(&disk{hook: func(step string) error {
			if steps = append(steps, step); len(steps) >= stop {
				return errCrash
			}
			return nil
		}}, dataDir)

		at := steps[len(steps)-1]
		if err != nil && !errors.Is(err, errCrash) {
			t.Fatalf("crash at %s: %v", at, err)
		}

		done := err == nil
		switch err := recoverVoter(&disk{}, dataDir); {
		case err == nil && after == 0:
			before++
		case errors.Is(err, errRecovered):
			after++
		default:
			t.Errorf("crash at %s: again: %v", at, err)
		}

		checkRecovered(t, dataDir, at)
		if done {
			t.Logf("%d steps: %s", len(steps), strings.Join(steps, ", "))
			break
		}

		crashed++
	}

	if crashed < 12 || before < 3 || after < 3 {
		t.Errorf("%d crashes, %d before it was decided and %d after: the test does not test", crashed, before, after)
	}
}

// After an error, unlike after a crash, later steps still reach the disk. They must not remove the state.
func TestRecovery_SurvivesErrorAtEachStep(t *testing.T) {
	for failing := 1; ; failing++ {
		dataDir := newSurvivorDataDir(t)
		var steps []string
		_ = recoverVoter(&disk{hook: func(step string) error {
			steps = append(steps, step)
			if len(steps) == failing {
				return errCrash
			}
			return nil
		}}, dataDir)
		if len(steps) < failing {
			return
		}

		at := steps[failing-1]
		if err := recoverVoter(&disk{}, dataDir); err != nil && !errors.Is(err, errRecovered) {
			t.Fatalf("after an error at %s, the next recovery returned %v, want it to complete", at, err)
		}
		checkRecovered(t, dataDir, at)
	}
}

func checkRecovered(t *testing.T, dataDir, at string) {
	t.Helper()
	state, err := openFake(filepath.Join(dataDir, stateName))
	if err != nil {
		t.Fatal(err)
	}
	if want := []string{"proof 2", "proof 3", "proof 4", "proof 5", "proof 6", "generation"}; !slices.Equal(state.entries(), want) {
		t.Errorf("crash at %s: the ledger is %q, want %q", at, state.entries(), want)
	}

	p, err := readPointer(filepath.Join(dataDir, snapshotsName, pointerName))
	if err != nil || p == nil || p.Index != 7 || p.Applied != 7 || p.Term != 2 || len(p.Configuration.Servers) != 1 || p.Configuration.Servers[0].ID != "node-1" {
		t.Errorf("crash at %s: the pointer is %+v (%v)", at, p, err)
	}
	checkNoLeftovers(t, dataDir, at)
}

func checkNoLeftovers(t *testing.T, dataDir, at string) {
	t.Helper()
	left, err := os.ReadDir(filepath.Join(dataDir, snapshotsName))
	if err != nil || len(left) != 1 {
		t.Errorf("crash at %s: %v is left (%v)", at, left, err)
	}
}

// recoverReadReplica does the same as package node/recovery, with the data directory of a read replica whose ledger has
// two proofs.
func recoverReadReplica(d *disk, dataDir string) error {
	r, err := openReadReplicaRecovery(d, dataDir, filepath.Join(dataDir, "follow"), "node-9", copyFake, slog.New(slog.DiscardHandler))
	if err != nil {
		return err
	}

	state, err := openFake(r.Dir)
	if err == nil {
		_, err = state.Apply([]fsm.Command{
			{Index: r.Index, Term: r.Term, Data: fsm.EncodeProofs(1, [][]byte{[]byte("generation")})},
		})
	}

	if err == nil {
		err = errors.Join(state.Sync(), r.PrepareAttachments(attachmentstore.Repair{}), r.Install(r.Index))
	}
	return errors.Join(err, r.Close())
}

// Each step is interrupted once. The data directory must then still be a read replica's, so that the command can be
// repeated, or that of the only voter.
func TestRecovery_ReadReplicaSurvivesCrashAtEachStep(t *testing.T) {
	for stop := 1; ; stop++ {
		dataDir := t.TempDir()
		state, err := openFake(filepath.Join(dataDir, "follow"))
		if err == nil {
			err = state.Sync()
		}
		if err != nil {
			t.Fatal(err)
		}

		steps, at := 0, ""
		err = recoverReadReplica(&disk{hook: func(step string) error {
			steps, at = steps+1, step
			if steps >= stop {
				return errCrash
			}
			return nil
		}}, dataDir)
		if err != nil && !errors.Is(err, errCrash) {
			t.Fatalf("crash at %s: %v", at, err)
		}

		votes, existsErr := exists(filepath.Join(dataDir, raftName))
		if existsErr != nil || err == nil && !votes {
			t.Fatalf("crash at %s: the node is a voter: %v, %v", at, votes, existsErr)
		}
		if !votes {
			if err := recoverReadReplica(&disk{}, dataDir); err != nil {
				t.Errorf("crash at %s: again: %v", at, err)
			}
		}

		log, logErr := openLog(&disk{}, filepath.Join(dataDir, raftName), slog.New(slog.DiscardHandler))
		if logErr != nil {
			t.Fatalf("crash at %s: %v", at, logErr)
		}

		term, termErr := log.GetUint64([]byte(currentTermKey))
		p, pointerErr := readPointer(filepath.Join(dataDir, snapshotsName, pointerName))
		if e := errors.Join(termErr, pointerErr, log.Close()); e != nil || p == nil || p.Index != 1 || p.Term != 1 || term != 1 || p.Configuration.Servers[0].ID != "node-9" {
			t.Errorf("crash at %s: term %d, pointer %+v, %v", at, term, p, e)
		}

		checkNoLeftovers(t, dataDir, at)
		if err == nil {
			if steps < 12 {
				t.Errorf("only %d steps", steps)
			}
			return
		}
	}
}

func TestRecovery_RejectsUnsuitableDataDir(t *testing.T) {
	for want, files := range map[string]map[string]string{
		"use a voter that still has its disk": nil,
		"Raft log is empty":                   {"raft/other": ""},
		"create the Raft directory":           {raftName: ""},
		"open the Raft log":                   {"raft/marks/file": ""},
		"create the snapshot directory":       {"raft/other": "", snapshotsName: ""},
	} {
		dataDir := t.TempDir()
		plantFiles(t, dataDir, files)
		wantErrorText(t, recoverVoter(&disk{}, dataDir), want)
	}

	dataDir := t.TempDir()
	wantErrorText(t, recoverReadReplica(&disk{}, dataDir), "has no ledger either")

	plantFiles(t, dataDir, map[string]string{"follow/" + fakeFile + "/file": ""})
	check.ErrorIs(t, recoverReadReplica(&disk{}, dataDir), syscall.EISDIR)
	if left := check.Must(os.ReadDir(dataDir)); len(left) != 1 {
		t.Errorf("the read replica has the files %v, want only its state", left)
	}
}

func TestRecovery_CanBeRepeatedAfterFailedReplay(t *testing.T) {
	dataDir := newSurvivorDataDir(t)
	r := check.Must(OpenRecovery(dataDir, "node-1", copyFake, slog.New(slog.DiscardHandler)))

	state := check.Must(openFake(r.Dir))
	state.onCmd = func(uint64) error { return errCrash }
	check.ErrorIs(t, r.Replay(state), errCrash)

	state.onCmd = nil
	plantFiles(t, dataDir, map[string]string{attachmentsName: ""})
	check.ErrorIs(t, r.Replay(state), syscall.ENOTDIR)
	check.ErrorIs(t, r.PrepareAttachments(attachmentstore.Repair{Backup: t.TempDir(), Entries: 1}), syscall.ENOTDIR)

	check.NoError(t, os.Remove(AttachmentDir(dataDir)), r.Close(), recoverVoter(&disk{}, dataDir))
	checkRecovered(t, dataDir, "the replay")
}
