package gateway

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/bizra/bizra/guard/secret"
	"github.com/bizra/bizra/service/govern"
	"github.com/bizra/bizra/service/models"
	"github.com/bizra/bizra/service/models/dialect"
)

const errorBytesMax = 1 << 20 // of a backend's error

// failure says why a target gave no answer. The client has received nothing yet.
type failure struct {
	status int
	reason string      // without a key, and without text of the backend
	header http.Header // with body, the backend's own error; nil if it sent none
	body   []byte
	proof  string
}

// route tries the targets of a request in their order, until one begins to answer.
func (g *gateway) route(x *exchange) {
	targets, err := g.registry.Route(x.r.Context(), string(x.api), x.request.Model)
	if errors.Is(err, models.ErrUnknownModel) {
		x.refuse(http.StatusNotFound, "%v", err)
		return
	} else if err != nil {
		x.refuse(http.StatusServiceUnavailable, "%v", err)
		return
	}

	key := sessionKey{x.token.Agent, x.session, x.token.Folder}
	first := targets[0].Backend.Name
	g.sessions.count(key, 1)
	defer g.sessions.count(key, -1)

	g.reportResults(x)
	defer x.reporting.Wait()

	if x.request.Pinned {
		earlier := g.sessions.backend(x.session, x.request.Model)
		targets = targets[max(slices.IndexFunc(targets, func(t models.Target) bool { return t.Backend.Name == earlier }), 0):][:1]
	}

	var reasons []string
	var shown *failure
	for _, t := range targets {
		t.Why = strings.Join(append([]string{t.Why}, reasons...), "; ")
		f := g.try(x, &t)
		if f == nil {
			g.sessions.answered(x.session, x.request.Model, t.Backend.Name, t.Backend.Name != first)
			return
		}

		// Agents act on the text of a backend's error, so that comes first. Next is an error after which a retry may
		// help.
		reasons = append(reasons, "backend "+t.Backend.Name+": "+f.reason)
		if shown == nil || f.header != nil || shown.header == nil && f.status > shown.status {
			shown = f
		}

		// The client must correct such a request. Sending it on would hide that, and show the prompt to a farther tier.
		if f.header != nil && slices.Contains([]int{400, 413, 422}, f.status) || x.r.Context().Err() != nil {
			break
		}
	}

	x.w.Header().Del(HeaderProof)
	if shown.proof != "" {
		x.w.Header().Set(HeaderProof, shown.proof)
	}
	if shown.header == nil || x.started {
		skipped, down := models.Reasons(targets[0].Skipped)
		if down && !x.request.Pinned { // a retry may reach it
			shown.status = http.StatusBadGateway
		}
		x.refuse(shown.status, "%s", strings.Join(append(skipped, reasons...), "; "))
		return
	}

	x.reply(shown.status, shown.header, shown.body)
}

func (x *exchange) reply(status int, h http.Header, body []byte) {
	maps.Copy(x.w.Header(), h)
	x.w.WriteHeader(status)
	_, _ = x.w.Write(body) // the client may be gone
}

// try judges, sends and records a request to one target. It returns nil if the client has received an answer, or a part
// of one.
func (g *gateway) try(x *exchange, t *models.Target) *failure {
	request := x.request.WithModel(t.Model)
	out, keys, err := g.outgoing(x, t, request)
	if err != nil {
		return &failure{status: http.StatusForbidden, reason: err.Error()}
	}

	call := &govern.ModelCall{
		Agent:     x.token.Agent,
		Session:   x.session,
		Folder:    x.token.Folder,
		API:       string(x.api),
		Model:     t.Model,
		Backend:   t.Backend.Name,
		Tier:      t.Backend.Tier,
		Weights:   t.Weights,
		Why:       t.Why,
		Request:   request.Body,
		Price:     t.Price,
		InputMax:  request.InputMax,
		OutputMax: cmp.Or(request.MaxTokens, t.MaxOutput*request.Choices),
	}

	call.Parts = request.Parts
	if x.r.URL.Path == pathCount {
		call.API = "count_tokens"
		call.Price = &govern.Price{}
		call.InputMax = 0
		call.OutputMax = 0
	} else if x.api == dialect.Embeddings {
		call.OutputMax = 0
	}

	ticket, d := g.governor.BeforeModel(x.r.Context(), call)
	if ticket == nil {
		return &failure{status: http.StatusForbidden, reason: d.Reason, proof: d.Record}
	}

	var answer govern.ModelAnswer
	defer func() { _ = g.governor.AfterModel(x.r.Context(), ticket, answer) }() // it writes its error to the log

	x.w.Header().Set(HeaderProof, ticket.ID)
	f := g.send(x, t, out, request, &answer)
	g.addReceipt(out.Context(), t, &answer)
	if t.Backend.Peer != "" {
		limitCounts(&answer, call.InputMax, call.OutputMax)
	}
	if f == nil {
		for _, key := range keys { // an error in a stream may quote it
			answer.Body = bytes.ReplaceAll(answer.Body, []byte(key), []byte("[key]"))
		}
		return nil
	}

	for _, key := range keys { // providers quote a key that they refuse
		f.body, f.reason = bytes.ReplaceAll(f.body, []byte(key), []byte("[key]")), strings.ReplaceAll(f.reason, key, "[key]")
	}

	f.proof = ticket.ID
	answer.Error = f.reason
	answer.Body = f.body
	if x.r.Context().Err() != nil && f.header == nil { // the backend has probably read the prompt, and charges for it
		answer.Error = ""
		answer.Interrupted = true
		answer.Estimated = true
		answer.InputTokens = cmp.Or(answer.InputTokens, min(int64(len(request.Body)/4), call.InputMax))
	}

	return f
}

// send sends a request and relays its answer, which it describes in recorded.
func (g *gateway) send(
	x *exchange, t *models.Target, out *http.Request, request *dialect.Request, recorded *govern.ModelAnswer,
) *failure {
	response, err := t.Transport.RoundTrip(out) // unlike a client, a transport follows no redirect
	if err != nil {
		return &failure{status: http.StatusBadGateway, reason: "cannot reach it: " + secret.Mask(err.Error())}
	}
	defer response.Body.Close()

	plain, err := decode(response.Header, response.Body)
	if err != nil {
		return &failure{status: http.StatusBadGateway, reason: "cannot read its answer: " + err.Error()}
	}
	defer plain.Close()

	response.Body, response.Header = plain, only(response.Header, "Content-Type", "Retry-After", "X-Should-Retry", "Request-Id", "X-Request-Id", "X-Ratelimit-", "Anthropic-", "Openai-", "X-Codex-")
	if status := response.StatusCode; status != http.StatusOK || x.r.URL.Path == pathCount {
		body, err := io.ReadAll(io.LimitReader(plain, errorBytesMax))
		switch {
		case status == http.StatusOK && err == nil:
			recorded.Body = body
			x.reply(status, response.Header, body)
			return nil
		case status < http.StatusBadRequest: // the client would follow a redirect, with its token
			return &failure{
				status: http.StatusBadGateway,
				reason: fmt.Sprintf("it sent status %d and no answer: check its url", status),
			}
		}

		return &failure{status: status, reason: fmt.Sprint("status ", status), header: response.Header, body: body}
	}

	a, err := dialect.Relay(x.w, response, request, g.judge(x))
	*recorded = govern.ModelAnswer{
		Body:         a.Body,
		InputTokens:  a.Input,
		CachedTokens: a.Cached,
		OutputTokens: a.Output,
		Estimated:    a.Estimated,
		FirstToken:   a.FirstToken,
		Interrupted:  a.Started && (err != nil || !a.Complete),
		Cut:          a.Truncated || a.PromptCut || t.MayHaveCut(len(request.Body), a.Input+a.Cached),
		BadArguments: a.InvalidCalls > 0,
	}
	if a.Started || err == nil {
		x.started = x.started || a.Started
		return nil
	}

	f := &failure{status: http.StatusBadGateway, reason: err.Error(), body: a.Failure}
	if a.Failure != nil {
		f.header = http.Header{"Content-Type": {"application/json"}}
	}
	return f
}

// outgoing returns the request to a backend, and the credentials in it. Headers pass only if they are listed, because
// any other may be a credential.
func (g *gateway) outgoing(
	x *exchange, t *models.Target, request *dialect.Request,
) (out *http.Request, keys []string, err error) {
	ctx, err := g.contextFor(x, t)
	if err != nil {
		return nil, nil, err
	}

	out, err = http.NewRequestWithContext(ctx, http.MethodPost, t.Backend.Endpoint(x.r.URL.Path), bytes.NewReader(request.Body))
	if err != nil {
		return nil, nil, err
	}
	if x.r.URL.Query().Get("beta") == "true" {
		out.URL.RawQuery = "beta=true"
	}

	out.Header = only(x.r.Header, "User-Agent", "Anthropic-Version", "Anthropic-Beta", "Openai-Beta")
	key, err := t.Backend.Secret()
	switch {
	case t.Backend.Key == models.Passthrough && t.Backend.Name != x.token.Passthrough:
		return nil, nil, fmt.Errorf("it needs the client's own credentials: make a token with `bizra models token %s --passthrough %s`", x.token.Agent, t.Backend.Name)
	case t.Backend.Key == models.Passthrough:
		out.Header = only(x.r.Header, "User-Agent", "Authorization", "Api-Key", "Anthropic-", "Openai-", "Chatgpt-", "Originator", "Session", "Version", "X-")
	case key != "" && x.api == dialect.Messages:
		out.Header.Set("X-Api-Key", key)
	case key != "":
		out.Header.Set("Authorization", "Bearer "+key)
	}

	out.Header.Set("Content-Type", "application/json")
	out.Header.Set("Accept-Encoding", "identity") // a compressor would collect tokens
	out.Close = t.Closes && request.Stream
	for _, name := range []string{"Authorization", "X-Api-Key", "Api-Key"} {
		if key := strings.TrimPrefix(out.Header.Get(name), "Bearer "); len(key) >= keyBytesMin {
			keys = append(keys, key)
		}
	}

	return out, keys, err
}

// keyBytesMin is the length below which a key is a placeholder, such as "none". Masking it would garble errors.
const keyBytesMin = 8

// only returns the headers whose names begin with one of some texts, except those that contain a token of the gateway.
func only(h http.Header, starts ...string) http.Header {
	kept := http.Header{}
	for name, values := range h {
		if slices.ContainsFunc(starts, func(start string) bool { return strings.HasPrefix(name, start) }) && !strings.Contains(strings.Join(values, ""), tokenPrefix) {
			kept[name] = values
		}
	}
	return kept
}
