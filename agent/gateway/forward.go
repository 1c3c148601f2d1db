package gateway

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/bizra/bizra/agent/gateway/modelcall"
	"github.com/bizra/bizra/agent/models"
	"github.com/bizra/bizra/agent/models/dialect"
)

// failure says why a target gave no response. The client has received nothing yet.
type failure struct {
	status int
	reason string      // without a key, and without text of the backend
	header http.Header // with body, the backend's own error; nil if it sent none
	body   []byte
	proof  string

	isDown    bool // the backend is unreachable or overloaded, or a rule forbids it
	isInvalid bool // the backend has responded, and may charge for each retry, but bizra cannot pass that on
}

// findTargets returns where a request may go, in the order in which to try.
func (g *gateway) findTargets(ex *exchange) ([]models.Target, error) {
	if ex.noModel {
		return g.registry.RouteToBackend(string(ex.api), cmp.Or(ex.r.Header.Get(HeaderBackend), ex.token.Passthrough))
	}
	return g.registry.Route(ex.r.Context(), string(ex.api), ex.request.Model)
}

// refuseRoute responds to a request that has no target.
func (x *exchange) refuseRoute(err error) {
	switch {
	case errors.Is(err, models.ErrUnknownModel):
		x.refuse(http.StatusNotFound, "%v", err)
	case errors.Is(err, models.ErrNoBackend):
		x.refuse(http.StatusBadRequest, "%v: specify one in the %s header", err, HeaderBackend)
	default:
		x.refuse(http.StatusServiceUnavailable, "%v", err)
	}
}

// tryTargets tries the targets of a request in their order, until one begins to respond.
func (g *gateway) tryTargets(ex *exchange) {
	targets, err := g.findTargets(ex)
	if err != nil {
		ex.refuseRoute(err)
		return
	}

	key := sessionKey{ex.token.Agent, ex.session, ex.token.Dir}
	first := targets[0].Backend.Name
	g.sessions.countInFlight(key, 1)
	defer g.sessions.countInFlight(key, -1)

	g.reportResults(ex)
	defer ex.reporting.Wait()

	// A pinned request continues what a backend has stored or signed. It goes only to the backend that responded last,
	// or else to the first.
	if ex.request.Pinned {
		earlier := g.sessions.pinnedBackend(ex.session, ex.request.Model)
		at := slices.IndexFunc(targets, func(t models.Target) bool { return t.Backend.Name == earlier })
		at = max(at, 0)
		targets = targets[at : at+1]
	}

	var reasons []string
	var shown *failure
	farthest := models.Pool
	for _, t := range targets {
		if models.IsFarther(t.Backend.Tier, farthest) {
			continue
		}

		t.Why = strings.Join(append([]string{t.Why}, reasons...), "; ")
		f := g.tryTarget(ex, &t)
		if f == nil {
			g.sessions.pinBackend(ex.session, ex.request.Model, t.Backend.Name, t.Backend.Name != first)
			return
		}

		// Agents act on the text of a backend's error, so that comes first. Next is an error after which a retry may
		// help.
		reasons = append(reasons, "backend "+t.Backend.Name+": "+f.reason)
		if shown == nil || f.header != nil || (shown.header == nil && f.status > shown.status) {
			shown = f
		}

		// A mistake in the request or in models.yaml must not show the prompt to a less private tier.
		if !f.isDown {
			farthest = t.Backend.Tier
		}

		// The client must correct such a request, and sending it on would hide that.
		badRequest := f.header != nil && slices.Contains([]int{400, 413, 422}, f.status)
		if badRequest || ex.r.Context().Err() != nil {
			break
		}
	}

	reportFailure(ex, shown, targets[0].Skipped, reasons)
}

// reportFailure responds to a request that no target has served. unusable are the choices of its alias that led to no
// model, and reasons say why each target failed.
func reportFailure(ex *exchange, shown *failure, unusable []models.Skipped, reasons []string) {
	ex.w.Header().Del(HeaderProof)
	if shown.proof != "" {
		ex.w.Header().Set(HeaderProof, shown.proof)
	}
	if shown.header == nil || ex.started {
		skipped, down := models.Reasons(unusable)
		if down && !ex.request.Pinned { // a retry may reach it
			shown.status = http.StatusBadGateway
		}
		if shown.isInvalid {
			ex.w.Header().Set("X-Should-Retry", "false")
		}
		ex.refuse(shown.status, "%s", strings.Join(append(skipped, reasons...), "; "))
		return
	}

	ex.writeResponse(shown.status, shown.header, shown.body)
}

func (x *exchange) writeResponse(status int, h http.Header, body []byte) {
	maps.Copy(x.w.Header(), h)
	x.w.WriteHeader(status)
	_, _ = x.w.Write(body) // the client may be gone
}

// tryTarget evaluates, sends and records a request to one target. It returns nil if the client has received a response,
// or a part of one.
func (g *gateway) tryTarget(ex *exchange, t *models.Target) *failure {
	ctx := ex.r.Context()
	if ex.isBilled(t) {
		var cancel context.CancelFunc
		ctx, cancel = outliveClient(ctx)
		defer cancel()
	}

	request := ex.request.WithModel(t.Model)
	out, keys, err := g.buildBackendRequest(ctx, ex, t, request)
	if err != nil {
		return &failure{status: http.StatusForbidden, reason: err.Error()}
	}

	call := describeModelCall(ex, t, request)
	ticket, d := g.meter.Before(ex.r.Context(), call)
	if ticket == nil {
		return &failure{status: http.StatusForbidden, reason: d.Message(), proof: d.Record, isDown: true}
	}

	var response modelcall.Response

	// After writes its error to the log.
	defer func() { _ = g.meter.After(ex.r.Context(), ticket, response) }()

	ex.w.Header().Set(HeaderProof, ticket.ID)
	request.OnItem = nil
	if ex.r.URL.Path == dialect.Responses.Path() && t.Backend.Peer == "" { // a compaction or a peer may repeat any ID
		request.OnItem = ex.items.add
	}
	request.MaskError = func(text []byte) []byte { return maskKeys(text, keys) }
	failed := g.sendAskingForUsage(ex, t, backendRequest{out, request}, &response)
	if ex.free != "" { // a stored response repeats the counts that were recorded when it was made
		response = modelcall.Response{Body: response.Body, Interrupted: response.Interrupted}
	}
	g.addReceipt(out.Context(), t, &response)
	if t.Backend.Peer != "" {
		clampUsage(&response, call.InputMax, call.OutputMax)
	}

	response.Body = maskKeys(response.Body, keys)
	if failed == nil {
		return nil
	}

	failed.body = maskKeys(failed.body, keys)
	failed.reason = string(maskKeys([]byte(failed.reason), keys))
	failed.proof = ticket.ID
	if !response.Interrupted {
		response.Error = failed.reason
		response.Body = failed.body
	}
	return failed
}

// describeModelCall describes a request to a target for the meter.
func describeModelCall(ex *exchange, t *models.Target, request *dialect.Request) *modelcall.Request {
	call := &modelcall.Request{
		Agent:        ex.token.Agent,
		Session:      ex.session,
		Conversation: ex.conversation(),
		Context:      ex.facts,
		Dir:          ex.token.Dir,
		API:          string(ex.api),
		Model:        t.Model,
		Backend:      t.Backend.Name,
		Tier:         t.Backend.Tier,
		Weights:      t.Weights,
		Why:          t.Why,
		Body:         request.Body,
		Price:        t.Price,
		InputMax:     request.InputMax(t.Context),
		ExtrasMax:    request.ExtrasMax(),
		OutputMax:    cmp.Or(request.MaxTokens, t.MaxOutput*request.Choices),
	}

	// Without a body, the record must still tell a download from a deletion, and one id from another.
	if len(request.Body) == 0 {
		call.Body = []byte(ex.r.Method + " " + ex.r.URL.Path)
	}

	call.Parts = request.Parts
	if ex.free != "" {
		call.API = ex.free
		call.Price = &models.Price{}
		call.InputMax = 0
		call.OutputMax = 0
	} else if ex.api == dialect.Embeddings {
		call.OutputMax = 0
	}

	return call
}

// buildBackendRequest returns the request to a backend, and the credentials in it. Headers pass only if they are
// listed, because any other may be a credential.
func (g *gateway) buildBackendRequest(
	ctx context.Context, ex *exchange, t *models.Target, request *dialect.Request,
) (out *http.Request, keys []string, err error) {
	ctx, err = g.contextFor(ctx, ex, t)
	if err != nil {
		return nil, nil, err
	}

	endpoint := t.Backend.Endpoint(string(ex.api), ex.r.URL.Path)
	out, err = http.NewRequestWithContext(ctx, ex.r.Method, endpoint, bytes.NewReader(request.Body))
	if err != nil {
		return nil, nil, err
	}
	out.URL.RawQuery = filterQuery(ex.r.URL.Query())

	out.Header = filterHeaders(ex.r.Header, "User-Agent", "Anthropic-Version", "Anthropic-Beta", "Openai-Beta")
	switch {
	case t.Backend.Key == models.Passthrough && t.Backend.Name != ex.token.Passthrough:
		return nil, nil, fmt.Errorf("the client's own credentials are required: "+
			"create a token with `bizra access token --role models --name %s --passthrough %s`",
			ex.token.Agent, t.Backend.Name)
	case t.Backend.Key == models.Passthrough:
		out.Header = filterHeaders(ex.r.Header, "User-Agent", "Authorization", "Api-Key", "Anthropic-", "Openai-",
			"Chatgpt-", "Originator", "Session", "Version", "X-")
	}

	out.Header.Set("Content-Type", "application/json")
	if ex.noModel {
		maps.Copy(out.Header, filterHeaders(ex.r.Header, "Content-Type"))
	}

	// A compressor would hold tokens back until it has enough of them.
	out.Header.Set("Accept-Encoding", "identity")
	out.Close = t.Closes && request.Stream

	secrets, err := t.Backend.Prepare(out, string(ex.api))
	secrets = append(secrets, out.Header.Get("Authorization"), out.Header.Get("X-Api-Key"), out.Header.Get("Api-Key"))
	for _, text := range secrets {
		if key := strings.TrimPrefix(text, "Bearer "); len(key) >= keyBytesMin {
			keys = append(keys, key, url.QueryEscape(key))
		}
	}

	slices.Sort(keys)
	return out, slices.Compact(keys), err
}

// filterQuery returns the parameters of a client that the APIs define. Any other may be a credential.
func filterQuery(query url.Values) string {
	defined := []string{"beta", "api-version", "include", "include[]", "stream", "starting_after"}
	maps.DeleteFunc(query, func(name string, values []string) bool {
		return !slices.Contains(defined, name) || strings.Contains(strings.Join(values, ""), tokenPrefix)
	})
	return query.Encode()
}

// keyBytesMin is the length below which a key is a placeholder, such as "none". Masking it would garble errors.
const keyBytesMin = 8

// filterHeaders returns the headers whose names begin with one of some texts, except those that contain a token of the
// gateway.
func filterHeaders(h http.Header, starts ...string) http.Header {
	kept := http.Header{}
	for name, values := range h {
		listed := slices.ContainsFunc(starts, func(start string) bool { return strings.HasPrefix(name, start) })
		if listed && !strings.Contains(strings.Join(values, ""), tokenPrefix) {
			kept[name] = values
		}
	}
	return kept
}
