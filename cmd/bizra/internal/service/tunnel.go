package service

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httputil"
	"net/url"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/sdk/wire"
)

// OpenTunnel returns a handler that forwards requests to the team's region. It does not wait for the region, because
// records can wait in the outbox. The caller must call stop.
//
// If the region refuses the workstation, a client of the handler gets an error that matches [wire.ErrAccessEnded].
func (t *Team) OpenTunnel(
	dir homedir.Dir, version string, log *slog.Logger,
) (proxy http.Handler, stop func() error, err error) {
	profile := t.Profile
	if profile.Key, err = t.loadOrCreateKey(dir); err != nil {
		return nil, nil, err
	}

	conn, err := profile.Connect(connect.Options{Version: version, Log: log, Explain: t.explainRefusal})
	if err != nil {
		return nil, nil, err
	}

	proxy = &httputil.ReverseProxy{
		Transport:    conn,
		ErrorHandler: t.writeUnavailable,
		ErrorLog:     slog.NewLogLogger(log.Handler(), slog.LevelDebug),
		Rewrite:      func(r *httputil.ProxyRequest) { r.SetURL(&url.URL{Scheme: "http", Host: t.Region}) },
	}
	return proxy, conn.Close, nil
}

func (t *Team) explainRefusal(refusal *connect.RefusedError) string {
	const advice = ": ask an operator for a new invitation code and run `bizra up --team CODE`, " +
		"or leave the team with `bizra up --no-team`"

	switch {
	case refusal.Revoked():
		return "region " + t.Region + " has revoked this machine" + advice
	case refusal.Reason == grant.ReasonExpired:
		return "this machine's access to region " + t.Region + " has expired" + advice
	default:
		return "region " + t.Region + " has not admitted this machine" + advice
	}
}

// writeUnavailable responds to a request if no node of the region did.
func (t *Team) writeUnavailable(w http.ResponseWriter, _ *http.Request, err error) {
	problem := wire.Problem{
		Type:   "about:blank",
		Title:  http.StatusText(http.StatusServiceUnavailable),
		Status: http.StatusServiceUnavailable,
		Detail: fmt.Sprintf("no node in region %s is responding: %v; if its servers have moved, "+
			"run `bizra up --team ADDRESS` with a new address", t.Region, err),
	}

	w.Header().Set("Content-Type", wire.MediaProblem)
	w.WriteHeader(problem.Status)
	_ = json.NewEncoder(w).Encode(problem) // an error means that the client has gone
}
