package setup

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/internal/periodic"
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
			t.Errorf("a directory with %s: %v, and it now has %v", name, err, files)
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

// stalledHost gets no response to its dials before a time, as if the other process were paused.
type stalledHost struct {
	host.Host
	until time.Time
}

func (h stalledHost) Connect(ctx context.Context, to peer.AddrInfo) error {
	if err := periodic.Sleep(ctx, time.Until(h.until)); err != nil {
		return err
	}
	return h.Host.Connect(ctx, to)
}

func TestJoin_OutlastsShortStallOfVoter(t *testing.T) {
	for stall, want := range map[time.Duration]error{10 * time.Second: nil, 30 * time.Second: connect.ErrUnreachable} {
		inWorld(t, func(t *testing.T, w *world) {
			operator, invitation := w.bootstrapFederation(1)
			invitation.Role = grant.ReadReplica
			invitation.Secret = newSeed()
			invite := grant.Invite{Role: grant.ReadReplica, Key: invitation.Key().Public(), Max: 1, ValidMillis: 600_000}
			check.Must(operator.Invite(t.Context(), invite))

			cfg := JoinConfig{Invitation: invitation, Addresses: invitation.Addresses, Log: slog.New(slog.DiscardHandler)}
			cfg.NewHost = func(hostCfg p2p.Config) (host.Host, error) {
				h, err := w.NewHost(hostCfg)
				return stalledHost{h, time.Now().Add(stall)}, err
			}
			if err := Join(t.Context(), t.TempDir(), cfg); !errors.Is(err, want) {
				t.Errorf("after a stall of %v, Join returns %v, want %v", stall, err, want)
			}
		})
	}
}

func TestReportable_DropsLoopbackIPsButNotAnnouncedNames(t *testing.T) {
	const (
		container = "/dns4/eu-1/tcp/4420"
		published = "/dns4/localhost/tcp/4421"
		loopback  = "/ip4/127.0.0.1/tcp/4420"
	)

	for _, c := range []struct{ own, want []string }{
		{[]string{container, loopback}, []string{container}},
		{[]string{loopback}, []string{loopback}},
		{[]string{container, published}, []string{container, published}}, // as in deploy/compose.yaml
	} {
		if got := reportableAddresses(slices.Clone(c.own)); !slices.Equal(got, c.want) {
			t.Errorf("reportable(%q) = %q, want %q", c.own, got, c.want)
		}
	}
}
