package service

import (
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httputil"
	"net/url"
	"strings"

	"github.com/bizra/bizra/agent/userdir"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/sdk/wire"
)

// tunnel forwards this user's HTTP requests over libp2p to a voter of the region that the user has joined.
// This machine has no copy of the region's ledger and no vote.
type tunnel struct {
	team *Team
}

// OpenTunnel returns a handler that forwards requests to the team's region. It does not wait for the region, because
// records can wait in the outbox. The caller must call stop.
func (t *Team) OpenTunnel(
	dir userdir.Dir, version string, log *slog.Logger,
) (proxy http.Handler, stop func() error, err error) {
	key, err := t.key(dir)
	if err != nil {
		return nil, nil, err
	}

	conn, err := connect.Connect(connect.Target{
		Key:       key,
		Document:  t.Parsed,
		Region:    t.Region,
		Addresses: t.Addresses,
		Voters:    KnownVoters(dir),
		Save:      func(state []byte) error { return SaveVoters(dir, state) },
		Version:   version,
		Log:       log,
	})
	if err != nil {
		return nil, nil, err
	}

	u := &tunnel{team: t}
	proxy = &httputil.ReverseProxy{
		Transport:    conn,
		ErrorHandler: u.unanswered,
		ErrorLog:     slog.NewLogLogger(log.Handler(), slog.LevelDebug),
		Rewrite:      func(r *httputil.ProxyRequest) { r.SetURL(&url.URL{Scheme: "http", Host: t.Region}) },
	}

	return proxy, conn.Close, nil
}

// joinAgain ends the message of a tunnel whose key the region refuses.
const joinAgain = ": ask an operator for a new line, and run `bizra up --team LINE`; " +
	"or leave with `bizra up --no-team`"

// IsShutOut reports whether a request to the service failed because the region refuses this machine's key.
func IsShutOut(err error) bool {
	p, ok := errors.AsType[*wire.Problem](err)
	return ok && strings.HasSuffix(p.Detail, joinAgain)
}

// whyShutOut explains an error that matches [p2p.ErrCallRefused].
func (u *tunnel) whyShutOut(err error) string {
	switch {
	case errors.Is(err, p2p.ErrAccessRevoked):
		return "region " + u.team.Region + " has revoked this machine"
	case errors.Is(err, p2p.ErrAccessExpired):
		return "the access of this machine to region " + u.team.Region + " has expired"
	default:
		return "region " + u.team.Region + " does not admit this machine"
	}
}

// unanswered answers a request if no node of the region did.
func (u *tunnel) unanswered(w http.ResponseWriter, _ *http.Request, err error) {
	p := wire.Problem{
		Type:   "about:blank",
		Title:  http.StatusText(http.StatusServiceUnavailable),
		Status: http.StatusServiceUnavailable,
		Detail: fmt.Sprintf("no node of region %s answers: %v; "+
			"if its servers have changed, run `bizra up --team ADDRESS` with a new one", u.team.Region, err),
	}
	if errors.Is(err, p2p.ErrCallRefused) {
		p.Detail = u.whyShutOut(err) + joinAgain

		// The code makes the governor deny calls. The status stays, so that a client tries another voter first.
		p.Code = new(pci.RejectRoleViolation)
	}
	w.Header().Set("Content-Type", wire.MediaProblem)
	w.WriteHeader(p.Status)
	_ = json.NewEncoder(w).Encode(p) // an error means that the client has gone
}
