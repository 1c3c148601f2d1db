package mcp

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
)

const (
	agent    = "mcp"            // the same for all clients, because a client can claim any name
	question = "bizra-approval" // names the proxy's own entry in inputRequests

	listTimeout   = 3 * time.Second // some clients give up a call after 5 s
	listPagesMax  = 100
	definitionTTL = time.Minute // a server need not announce changes
	toolsBytesMax = 16 << 20

	lateResultTimeout = 10 * time.Minute // for which the stream of a canceled call stays open
)

// call is a tool call or resource read that was allowed. It is parked while the server waits for input, runs it as a
// task, or may still respond after a cancellation.
type call struct {
	policy.Call
	bytes       int
	schema      pci.Value
	state, task pci.Value // of a parked call: its requestState or its taskId
	canceled    *request  // or the request that the client has canceled
}

type result struct {
	call   *call // nil if no call has ended
	output pci.Value

	failed, interrupted, notRun bool // see [govern.Result]
}

// tool is an entry of tools/list.
type tool struct {
	definition pci.Value
	listed     time.Time
}

// dispatchCall sends a call to the server, or responds in its place.
func (p *proxy) dispatchCall(ctx context.Context, r *request) {
	c, response := p.evaluateCall(ctx, r)
	p.mu.Lock()
	wanted := r.ctx.Err() == nil
	if wanted && c != nil {
		r.call = c
		r.schema = c.schema
		r.sent = true
		p.forwardToServer(r.message)
	} else {
		p.untrackRequest(r)
	}
	p.mu.Unlock()
	if !wanted {
		p.queueResult(result{call: c, failed: true, notRun: true})
	} else if c == nil {
		p.write(p.Out, response)
	}
}

// readToolAndInput returns what the rules see of a call. A resource read appears as the tool resources/read.
func (m *message) readToolAndInput() (name string, input pci.Value, err error) {
	if m.method == methodRead {
		// The other parameters are left out, because a repeat with another _meta must find the same approval.
		input, err = policy.ParseInput(fmt.Appendf(nil, `{"uri":%s}`, m.params.At("uri").Canonical()))
		return methodRead, input, err
	}

	input = m.params.At("arguments")
	if input.Kind() == pci.NullKind {
		// A hook reports a call without arguments in this form too.
		input, err = policy.ParseInput([]byte("{}"))
	}
	return m.params.At("name").String(), input, err
}

// evaluateCall returns the call if it may run, and otherwise the response for the client.
func (p *proxy) evaluateCall(ctx context.Context, req *request) (*call, []byte) {
	name, input, err := req.readToolAndInput()
	if err != nil {
		return nil, denialResult(req, "bizra rejected this call: "+err.Error())
	}
	state := req.params.At("requestState")

	pending := &call{
		Call: policy.Call{
			Agent:   agent,
			Session: p.session,
			Budget:  p.session,
			Tool:    p.prefix + name,
			Input:   input,
			Dir:     p.Dir,
			Event:   policy.EventMCP,
		},
	}

	// A request with a state or with responses may continue a call that was already allowed.
	ours, asked := req.params.At("inputResponses").Get(question)
	if state.Kind() != pci.NullKind || hasField(req.params, "inputResponses") {
		p.mu.Lock()
		earlier := p.takeParked(func(e *call) bool {
			awaitsInput := e.task == pci.Value{} && e.canceled == nil
			return awaitsInput && e.Tool == pending.Tool && e.Input == input && e.state == state
		})
		p.mu.Unlock()

		switch {
		case earlier != nil:
			return earlier, nil
		case state.Kind() != pci.NullKind:
			// The state could make the server run other arguments than these.
			return nil, rpcError(req.id, codeParams, "bizra found no call that matches this requestState and these "+
				"arguments. Retry the call without requestState.")
		case asked && ours.At("action").String() != "accept":
			return nil, denialResult(req, "The user declined this call.")
		case asked:
			// The question was the proxy's own, so the server must not get the response.
			fields := filterFields(req.all, func(string) bool { return true })
			fields["params"] = filterFields(req.params, func(name string) bool { return name != "inputResponses" })
			p.mu.Lock()
			req.line = encode(fields)
			p.mu.Unlock()
		}
	}

	if err := p.describe(ctx, req, name, pending); err != nil {
		return nil, denialResult(req, "bizra rejected this call: "+err.Error())
	}

	p.awaitResults()
	d := p.Governor.Before(ctx, &pending.Call)
	p.warn(d.Warning)
	if d.Verdict == effect.Allow {
		return pending, nil
	}

	p.mu.Lock()
	delete(p.running, pending.ID)

	// The repeated call must see whether the tool has changed since, so its definition is marked as stale.
	if t, ok := p.tools[name]; ok && d.Approval != "" {
		p.tools[name] = tool{definition: t.definition}
	}
	p.mu.Unlock()

	// The user gets a form only once, and only if an approval would help and the client can show forms.
	forms, can := req.params.At("_meta", metaPrefix+"clientCapabilities").Get("elicitation")
	onlyURLs := hasField(forms, "url") && !hasField(forms, "form")
	if d.Approval == "" || asked || !can || onlyURLs {
		return nil, denialResult(req, d.Message())
	}
	return nil, approvalForm(req, d.Reason, d.Approval)
}

// approvalForm returns the response that makes the client ask its user to approve a call. The user gets the
// reason of the denial, but not the advice for the agent.
func approvalForm(r *request, reason, approval string) []byte {
	prompt := fmt.Sprintf("%s To allow it, run `bizra approve %s` in a terminal, then accept this prompt.",
		reason, approval)
	form := object{
		"method": "elicitation/create",
		"params": object{
			"mode":            "form",
			"requestedSchema": object{"type": "object", "properties": object{}},
			"message":         prompt,
		},
	}
	response := object{"resultType": "input_required", "inputRequests": object{question: form}}
	return encode(object{"id": r.id, "result": response})
}

// denialResult returns a result that the model can read.
func denialResult(r *request, text string) []byte {
	// Only a tool's result has isError, so a client that expects a task or a resource gets an error.
	if hasField(r.params, "task") || r.method == methodRead {
		return rpcError(r.id, codeInvalid, text)
	}
	return encode(object{
		"id": r.id,
		"result": object{
			"resultType": "complete",
			"isError":    true,
			"content":    []object{{"type": "text", "text": text}},
		},
	})
}

// describe adds the id, the directories and the tool's definition to a new call. It returns an error if the server
// could read other names than the guard.
func (p *proxy) describe(ctx context.Context, req *request, name string, pending *call) error {
	// A resource has no annotations, and nobody should have to declare that reading one only reads.
	pending.Reads = req.method == methodRead

	var definition pci.Value
	if req.method == methodCall {
		definition = p.fetchDefinition(ctx, req, name)
	}
	if definition.Kind() != pci.NullKind {
		readOnly := definition.At("annotations", "readOnlyHint")
		pending.Definition = fmt.Sprintf("%x", pci.DigestOf(definition))
		pending.Writes = readOnly.Kind() == pci.BoolKind && !readOnly.Bool()
		pending.Reads = readOnly.Bool()
		pending.Destroys = definition.At("annotations", "destructiveHint").Bool() && !readOnly.Bool()
		pending.schema = definition.At("inputSchema")
	}

	_, err := policy.ParseInput(pending.Input.AppendCanonical(nil))
	err = errors.Join(err, checkNames(namesOf(pending.Input), namesOf(pending.schema.At("properties"))...),
		req.ctx.Err())
	p.mu.Lock()
	defer p.mu.Unlock()

	if err := errors.Join(err, checkNames([]string{name}, slices.Collect(maps.Keys(p.tools))...)); err != nil {
		return err
	}

	pending.Bases = slices.Concat(p.Bases, p.roots)
	pending.Granted = slices.Concat(p.Granted, p.roots)

	// A hook knows the call by this id too. The governor lets a repeat use the approval of a running call, so an id
	// serves one call at a time.
	pending.ID = req.params.At("_meta", "claudecode/toolUseId").String()
	if pending.ID == "" || p.running[pending.ID] {
		pending.ID = rand.Text()
	}

	p.running[pending.ID] = true
	return nil
}

// fetchDefinition returns a tool's definition, or null if the server does not list it in time. Clients keep the list,
// so it may never pass by.
func (p *proxy) fetchDefinition(ctx context.Context, r *request, name string) pci.Value {
	within, cancel := context.WithTimeout(r.ctx, listTimeout)
	defer cancel()

	params := object{}
	if meta := filterFields(r.params.At("_meta"), func(name string) bool {
		return name == metaPrefix+"protocolVersion" || strings.HasPrefix(name, metaPrefix+"client")
	}); len(meta) > 0 {
		params["_meta"] = meta
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	for range listPagesMax {
		if within.Err() != nil || time.Since(p.tools[name].listed) < definitionTTL {
			break
		}

		m, err := parse(encode(object{"id": "bizra-" + rand.Text(), "method": methodList, "params": params}))
		if err != nil {
			break
		}

		own := p.trackRequest(ctx, m)
		own.sent = true
		own.own = true
		p.forwardToServer(m)

		// The lock is released for the wait, because handling the server's response needs it.
		p.mu.Unlock()
		select {
		case <-own.ctx.Done():
		case <-within.Done():
		}

		p.mu.Lock()
		p.untrackRequest(own)
		if own.cursor.Kind() == pci.NullKind {
			break
		}
		params["cursor"] = own.cursor
	}

	return p.tools[name].definition
}

// storeToolsPage stores a page of tools/list. It needs p.mu, as do all functions of parked calls.
func (p *proxy) storeToolsPage(page pci.Value, bytes int) {
	p.toolsBytes += bytes
	if p.toolsBytes > toolsBytesMax {
		p.tools = map[string]tool{}
		p.toolsBytes = bytes
	}
	for _, definition := range page.At("tools").Elems() {
		p.tools[definition.At("name").String()] = tool{definition, time.Now()}
	}
}

// parkCall keeps a call if the response is not its result yet.
func (p *proxy) parkCall(r *request, reply pci.Value) bool {
	c := r.call
	switch kind := reply.At("resultType").String(); {
	case kind == "input_required":
		c.state = reply.At("requestState")
	case kind == "task" && hasField(reply, "taskId"):
		c.task = reply.At("taskId")
	case hasField(r.params, "task") && hasField(reply.At("task"), "taskId"): // the revision 2025-11-25
		c.task = reply.At("task", "taskId")
	default:
		return false
	}

	p.park(c, len(r.line)+len(reply.AppendCanonical(nil)))
	return true
}

// park keeps a call of some size. The oldest calls make room, and the session's end records them without a result.
func (p *proxy) park(c *call, bytes int) {
	c.bytes = bytes
	p.parked = append(p.parked, c)
	for i, held := len(p.parked)-1, 0; i >= 0; i-- {
		held += p.parked[i].bytes
		if held > heldBytesMax || len(p.parked)-i > requestsMax {
			p.parked = slices.Delete(p.parked, 0, i+1)
			break
		}
	}
}

// cancelRequest ends the client's wait for a request. A server may complete a call all the same, so that is parked.
func (p *proxy) cancelRequest(r *request) {
	switch {
	case !r.sent: // the evaluator's queue still holds it, so its bytes must count
		r.end()
		return
	case r.call == nil:
		p.untrackRequest(r)
		return
	case p.negotiated == "": // since 2026-07-28, the end of a request's stream is its cancellation
		r.end()
	default:
		time.AfterFunc(lateResultTimeout, r.end)
	}

	delete(p.open, keyOf(r.id))
	r.call.canceled = r
	p.park(r.call, len(r.line))
}

// takeCanceled returns the canceled request with an id, and forgets it. It returns nil if there is none.
func (p *proxy) takeCanceled(id pci.Value) (r *request) {
	c := p.takeParked(func(c *call) bool { return c.canceled != nil && keyOf(c.canceled.id) == keyOf(id) })
	if c != nil {
		r, c.canceled = c.canceled, nil
		r.end()
	}
	return r
}

// takeParked removes and returns a parked call, or nil.
func (p *proxy) takeParked(match func(*call) bool) (c *call) {
	if i := slices.IndexFunc(p.parked, match); i >= 0 {
		c = p.parked[i]
		p.parked = slices.Delete(p.parked, i, i+1)
	}
	return c
}

func (p *proxy) takeTask(id pci.Value) *call {
	return p.takeParked(func(c *call) bool { return c.task == id && id != pci.Value{} })
}

// endedTaskResult returns the result of a task that has ended. In the revision 2025-11-25, only tasks/result has that
// of a completed task.
func (p *proxy) endedTaskResult(id, task pci.Value) result {
	switch status := task.At("status").String(); {
	case status == "completed" && hasField(task, "result"):
		return resultOf(p.takeTask(id), task)
	case status == "failed" || status == "cancelled":
		return result{call: p.takeTask(id), output: task, failed: true, interrupted: status == "cancelled"}
	}
	return result{}
}

// resultOf reads the field result or error of a response or a task.
func resultOf(c *call, v pci.Value) result {
	if output, ok := v.Get("result"); ok && v.At("error").Kind() == pci.NullKind {
		return result{call: c, output: output, failed: output.At("isError").Bool()}
	}
	return result{call: c, output: v.At("error"), failed: true}
}

// queueResult queues the result of a call for the record, unless it has no call. The client does not wait for the disk.
func (p *proxy) queueResult(r result) {
	if r.call != nil {
		p.results <- func(ctx context.Context) { p.reportResult(ctx, r) }
	}
}

// awaitResults waits until the governor has all results so far, because the next call's targets may come from them.
func (p *proxy) awaitResults() {
	reached := make(chan struct{})
	p.results <- func(context.Context) { close(reached) }
	<-reached
}

func (p *proxy) recordResults(ctx context.Context) {
	for next := range p.results {
		next(ctx)
	}
}

func (p *proxy) reportResult(ctx context.Context, r result) {
	err := p.Governor.After(ctx, &r.call.Call, govern.Result{
		Failed:      r.failed,
		Interrupted: r.interrupted,
		NotRun:      r.notRun,
		Output:      r.output.AppendCanonical(nil),
		Warn:        p.warn,
	})
	if err != nil {
		p.warn("failed to record the result of " + r.call.Tool + ": " + record.ExplainFault(err))
		return
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	if !r.interrupted { // otherwise a late result could complete another call with this id
		delete(p.running, r.call.ID)
	}
}
