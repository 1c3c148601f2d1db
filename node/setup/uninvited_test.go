package setup

import (
	"context"
	"io"
	"log/slog"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/test/kit/check"
)

// failingHost fails its first dial with one error, and all later ones with another.
type failingHost struct {
	host.Host
	first, later error
}

func (h *failingHost) Connect(context.Context, peer.AddrInfo) error {
	err := h.first
	h.first = h.later
	return err
}

func TestJoin_WaitsLongerOnlyForCrowdedPort(t *testing.T) {
	for name, c := range map[string]struct {
		first, later error
		isPatient    bool
	}{
		"nothing listens":         {syscall.ECONNREFUSED, syscall.ECONNREFUSED, false},
		"no response":             {context.DeadlineExceeded, context.DeadlineExceeded, false},
		"closed before handshake": {io.EOF, io.EOF, true},
		"reset, and then slow":    {syscall.ECONNRESET, context.DeadlineExceeded, true},
	} {
		inWorld(t, func(t *testing.T, w *world) {
			dir, began := t.TempDir(), time.Now()
			err := Join(t.Context(), dir, JoinConfig{
				Addresses: []string{"/ip4/10.0.0.1/tcp/4420/p2p/" + w.newHost(newTestKey()).ID().String()},
				Log:       slog.New(slog.DiscardHandler),
				OnWait:    func(string) { t.Errorf("%s: it showed a key that it then deletes", name) },
				NewHost: func(cfg p2p.Config) (host.Host, error) {
					h, err := w.NewHost(cfg)
					return &failingHost{h, c.first, c.later}, err
				},
			})

			w.wantError(name, err, "check that the node is running")
			if waited := time.Since(began); (waited >= crowdedTimeout) != c.isPatient || !IsEmptyDir(dir) {
				t.Errorf("%s: it gave up after %v, and the directory is empty: %v", name, waited, IsEmptyDir(dir))
			}
		})
	}
}

func TestApplicant_SavesNoUntrustedDocument(t *testing.T) {
	document := fsmtest.New(1, 1).Document.Canonical()
	for name, c := range map[string]struct {
		response p2p.AccessResponse
		pin      *[32]byte
		want     error
	}{
		"malformed":          {p2p.AccessResponse{Region: "a", Document: []byte("{")}, nil, p2p.ErrDocument},
		"not the pinned one": {p2p.AccessResponse{Region: "a", Document: document}, &[32]byte{1}, p2p.ErrPin},
		"without the region": {p2p.AccessResponse{Region: "zz", Document: document}, nil, p2p.ErrDocument},
	} {
		a := &applicant{JoinConfig: JoinConfig{Pin: c.pin}, dataDir: &datadir.DataDir{Dir: t.TempDir()}}
		check.ErrorIs(t, a.saveAccepted(&c.response), c.want)
		if files := check.Must(os.ReadDir(a.dataDir.Dir)); len(files) > 0 {
			t.Errorf("%s: the data directory has %v, want nothing", name, files)
		}
	}
}

func TestIsFromOwnRegion_ComparesKeysNotNames(t *testing.T) {
	own := fsmtest.New(2, 1).Document
	replica := &datadir.DataDir{Document: own, Identity: datadir.Identity{Region: "a"}}

	foreign := fsmtest.New(2, 1).Document
	foreign.Regions[0].LogKey = fsmtest.Key("foreign").Public()

	for name, c := range map[string]struct {
		response p2p.AccessResponse
		want     bool
	}{
		"its region":         {p2p.AccessResponse{Region: "a", Document: own.Canonical()}, true},
		"another region":     {p2p.AccessResponse{Region: "b", Document: own.Canonical()}, false},
		"another federation": {p2p.AccessResponse{Region: "a", Document: foreign.Canonical()}, false},
		"no document":        {p2p.AccessResponse{Region: "a"}, false},
	} {
		if got := isFromOwnRegion(&c.response, replica); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
