package setup

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/libp2p/go-libp2p/core/host"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/test/kit/check"
)

func TestJoin_RejectsDirectoryWithOtherFiles(t *testing.T) {
	for _, name := range []string{"notes.txt", datadir.FileDocument, datadir.DirRaft} {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, name), []byte("x"), 0o600); err != nil {
			t.Fatal(err)
		}
		err := Join(t.Context(), dir, JoinConfig{})
		if files, _ := os.ReadDir(dir); !errors.Is(err, datadir.ErrNotDataDir) || len(files) != 1 {
			t.Errorf("a folder with %s: %v, and it now has %v", name, err, files)
		}
	}
}

func TestJoin_LeavesNoKeyAfterInvalidOptions(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		noHost := func(p2p.Config) (host.Host, error) { return nil, errors.New("port in use") }
		for says, cfg := range map[string]JoinConfig{
			"port in use": {NewHost: noHost},
			"nowhere":     {NewHost: w.NewHost, Addresses: []string{"nowhere"}},
		} {
			dir := t.TempDir()
			w.wantError("Join", Join(t.Context(), dir, cfg), says)
			if !IsEmptyDir(dir) {
				t.Errorf("%s: the directory is not empty", says)
			}
		}
	})
}

func TestJoin_KeepsIdentityDespiteNewInvitation(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		fed := fsmtest.New(1, 1)
		dir := fed.DataDir(t, "a", 0)
		var log strings.Builder
		cfg := JoinConfig{NewHost: w.NewHost, Log: slog.New(slog.NewTextHandler(&log, nil))}

		cfg.Invitation = &connect.Invitation{Role: grant.ReadReplica, Federation: "other", Region: "a"}
		w.wantError("another federation", Join(t.Context(), dir, cfg), "the invitation is for other/a")

		cfg.Invitation.Federation = fed.Document.Name
		w.must(Join(t.Context(), dir, cfg))
		if !strings.Contains(log.String(), "invitation is ignored") || !check.Must(datadir.Open(dir)).Votes() {
			t.Errorf("the log is %q, want a warning and an unchanged voter", &log)
		}
	})
}
