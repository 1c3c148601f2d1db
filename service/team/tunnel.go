package team

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync"

	"github.com/bizra/bizra/node/login"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/service/settings"
	"github.com/bizra/bizra/service/userdir"
)

// tunnel forwards this user's HTTP requests over libp2p to a voter of the region that the user has joined.
// This machine has no copy of the region's ledger and no vote.
type tunnel struct {
	home userdir.Dir
	team *Team
}

// OpenTunnel returns a handler that forwards requests to the team's region. It does not wait for the region, because
// records can wait in the outbox. The caller must call stop.
func (t *Team) OpenTunnel(
	dir userdir.Dir, version string, log *slog.Logger,
) (proxy http.Handler, stop func() error, err error) {
	key, err := Key(dir)
	if err != nil {
		return nil, nil, err
	}

	h, err := login.NewHost(key, version)
	if err != nil {
		return nil, nil, err
	}

	u := &tunnel{home: dir, team: t}
	voters := t.finder(h, KnownVoters(dir))
	ctx, cancel := context.WithCancel(context.Background())
	var finder sync.WaitGroup
	finder.Go(func() { voters.Run(ctx, func(state []byte) error { return SaveVoters(dir, state) }, log) })
	proxy = &httputil.ReverseProxy{
		Transport:    login.NewLink(h, t.Region, voters),
		ErrorHandler: u.unanswered,
		ErrorLog:     slog.NewLogLogger(log.Handler(), slog.LevelDebug),
		Rewrite:      func(r *httputil.ProxyRequest) { r.SetURL(&url.URL{Scheme: "http", Host: t.Region}) },
	}

	return proxy, func() error {
		cancel()
		finder.Wait()
		return h.Close()
	}, nil
}

// machineUnknown ends the message of a tunnel whose key the region refuses.
const machineUnknown = "does not know this machine yet, or has revoked it: " +
	"`bizra join` shows the command that an operator must run. " +
	"A revoked machine first needs a new name: `bizra join --name NAME`"

// IsMachineUnknown reports whether a request to the service failed because the region refuses this machine's key.
func IsMachineUnknown(err error) bool {
	p, ok := errors.AsType[*client.Problem](err)
	return ok && strings.HasSuffix(p.Detail, machineUnknown)
}

// hasPolicy reports whether the hooks have a constitution of the region.
func (u *tunnel) hasPolicy() bool {
	records, err := settings.Open(string(u.home))
	if err != nil {
		return false
	}
	p, err := records.Policy()
	return err == nil && p.Region != ""
}

// unanswered answers a request if no node of the region did.
func (u *tunnel) unanswered(w http.ResponseWriter, r *http.Request, err error) {
	if r.Method == http.MethodGet && r.URL.Path == "/v1/policy" && !u.hasPolicy() {
		// The hooks need a constitution before the machine is registered. The one from joining must not replace a later
		// one.
		w.Header().Set("Content-Type", client.MediaJSON)
		_ = json.NewEncoder(w).Encode(u.team.policy()) // an error means that the client has gone
		return
	}
	p := client.Problem{
		Type:   "about:blank",
		Title:  http.StatusText(http.StatusServiceUnavailable),
		Status: http.StatusServiceUnavailable,
		Detail: fmt.Sprintf("no node of region %s answers: %v; "+
			"if its servers have changed, run `bizra join ADDRESS` with a new one", u.team.Region, err),
	}
	if errors.Is(err, p2p.ErrCallRefused) {
		p.Detail = "region " + u.team.Region + " " + machineUnknown

		// The code makes the governor deny calls. The status stays, so that a client tries another voter first.
		p.Code = new(pci.RejectRoleViolation)
	}
	w.Header().Set("Content-Type", client.MediaProblem)
	w.WriteHeader(p.Status)
	_ = json.NewEncoder(w).Encode(p) // an error means that the client has gone
}
