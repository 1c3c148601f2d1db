package dialect

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
)

// deniedTool returns the name for the denied calls of this request's response. Pydantic AI gives up if the same tool
// fails in two turns, so the name has a higher number than the last one in the conversation.
func (r *Request) deniedTool() string {
	at := bytes.LastIndex(r.Body, []byte(DeniedTool))
	if at < 0 {
		return DeniedTool
	}

	rest := bytes.TrimPrefix(r.Body[at+len(DeniedTool):], []byte("_"))
	digits := len(rest) - len(bytes.TrimLeft(rest, "0123456789"))
	last, _ := strconv.ParseUint(string(rest[:digits]), 10, 16) // the first name has no number
	return fmt.Sprintf("%s_%d", DeniedTool, max(last, 1)+1)
}

// Denial is a call that the client did not receive, because of [Request.HideDenials].
type Denial struct {
	ID, Reason string
	Withheld   bool // the client received nothing of the response that had this call
}

// CanHideDenials reports whether [Request.HideDenials] may be set.
func (r *Request) CanHideDenials() bool {
	return (r.API == Chat || r.API == Responses) && r.Choices == 1 && r.conversation().startsWith('[')
}

// HasStoredHistory reports whether the backend has the earlier turns, so that the request has only the latest.
func (r *Request) HasStoredHistory() bool {
	return r.doc.get("previous_response_id").isPresent() || r.doc.get("conversation").isPresent() ||
		r.doc.get("thread").get("previous_message_id").isPresent()
}

// FirstMessageDigest returns a digest of the user's first message. It tells conversations apart if their calls have the
// same ids.
func (r *Request) FirstMessageDigest() (digest [sha256.Size]byte) {
	for message := range r.conversation().items() {
		if message.get("role").text() == "user" {
			return sha256.Sum256(message.get("content").raw)
		}
	}
	return digest
}

// denialMessages returns a denied call and its result, as messages of the conversation.
func (r *Request) denialMessages(d Denial) (made, result []byte) {
	function := (&call{denial: d.Reason, deniedTool: DeniedTool}).denialFunction()
	if r.API == Chat {
		calls := []object{{"id": d.ID, "type": "function", "function": function}}
		made = marshal(object{"role": "assistant", "tool_calls": calls})
		return made, marshal(object{"role": "tool", "tool_call_id": d.ID, "content": d.Reason})
	}

	function["type"] = "function_call"
	function["call_id"] = d.ID
	return marshal(function), marshal(object{"type": "function_call_output", "call_id": d.ID, "output": d.Reason})
}

// WithDenials returns the request that follows a withheld response: the conversation goes on with the denied calls.
func (r *Request) WithDenials(denials []Denial) *Request {
	// A backend has added the input and the calls to a named conversation already.
	onlyResults := r.doc.get("conversation").isPresent()

	var messages [][]byte
	if !onlyResults {
		for message := range r.conversation().items() {
			messages = append(messages, message.raw)
		}
	}
	for _, denial := range denials {
		made, result := r.denialMessages(denial)
		if !onlyResults {
			messages = append(messages, made)
		}
		messages = append(messages, result)
	}

	next := r.withConversation(messages)
	next.Results = nil // they were reported with the first request
	return next
}

// WithEarlierDenials puts hidden calls back into the conversation, so that the model does not try them again.
// hiddenWith returns those that were hidden when the client received the call with the given id.
func (r *Request) WithEarlierDenials(hiddenWith func(id string) []Denial) *Request {
	var messages [][]byte
	restored := map[string]bool{} // some backends repeat ids
	turnStart := 0                // of the model's last turn, whose reasoning, calls and results must stay together
	inTurn := false

	for message := range r.conversation().items() {
		kind := message.get("type").text()
		role := message.get("role").text()
		fromModel := role == "assistant" || kind == "reasoning" || strings.HasSuffix(kind, "_call")
		if fromModel && !inTurn {
			turnStart = len(messages)
		}
		inTurn = fromModel
		messages = append(messages, message.raw)

		id := message.get("tool_call_id").text() + message.get("call_id").text()
		if fromModel || id == "" || restored[id] {
			continue
		}
		for _, denial := range hiddenWith(id) {
			restored[id] = true
			made, result := r.denialMessages(denial)
			if !r.HasStoredHistory() {
				messages = slices.Insert(messages, turnStart, made, result)
				turnStart += 2
			} else if !denial.Withheld { // the backend has the call, and waits for its result
				messages = append(messages, result)
			}
		}
	}

	if len(restored) == 0 || *r.doc.fault != nil { // a fault has ended the loop early
		return r
	}
	return r.withConversation(messages)
}

func (r *Request) withConversation(messages [][]byte) *Request {
	name := "messages"
	if r.API == Responses {
		name = "input"
	}
	return r.withRawMember(name, fmt.Appendf(nil, "[%s]", bytes.Join(messages, []byte(","))))
}

// withoutCall joins the text before and after a denied call in an event, or drops an event that is only about the call.
func (r *Request) withoutCall(before, after []byte) (kept, rest []byte) {
	const space = " \t\r\n"
	before = bytes.TrimRight(before, space)

	switch {
	case bytes.HasSuffix(before, []byte(",")):
		return before[:len(before)-1], after
	case bytes.HasSuffix(before, []byte("[")):
		return before, bytes.TrimPrefix(bytes.TrimLeft(after, space), []byte(","))
	case r.API == Chat: // the legacy function_call; its event may also have a piece of another call
		return append(before, "null"...), after
	}
	return nil, nil
}

// WriteText sends a text in response to a request that [Request.CanHideDenials], or ends the stream that has begun with
// it.
func WriteText(w http.ResponseWriter, req *Request, text string) {
	response := object{"id": DeniedTool, "model": req.Model}
	var events []byte

	if req.API == Chat {
		message := object{"role": "assistant", "content": text}
		response["created"] = 0
		response["object"] = "chat.completion.chunk"
		response["choices"] = []object{{"index": 0, "delta": message, "finish_reason": "stop"}}
		events = fmt.Appendf(nil, "data: %s\n\ndata: [DONE]\n\n", marshal(response))

		response["object"] = "chat.completion"
		response["choices"] = []object{{"index": 0, "message": message, "finish_reason": "stop"}}
	} else {
		const id = "msg_" + DeniedTool
		content := []object{{"type": "output_text", "text": text, "annotations": []object{}}}
		response["object"] = "response"
		response["status"] = "completed"
		response["output"] = []object{
			{"type": "message", "id": id, "role": "assistant", "status": "completed", "content": content},
		}

		delta := object{"item_id": id, "output_index": 0, "content_index": 0, "delta": text}
		events = namedEvent("response.output_text.delta", delta)
		events = append(events, namedEvent("response.completed", object{"response": response})...)
	}

	kind := "application/json"
	body := marshal(response)
	if req.Stream {
		kind = eventStream
		body = events
	}
	w.Header().Set("Content-Type", kind)
	_, _ = w.Write(body) // the client may be gone
}

// WriteErrorEvent ends a stream that has begun with an error.
func WriteErrorEvent(w http.ResponseWriter, api API, message string) {
	_, _ = w.Write(errorEvent(api, message)) // the client may be gone
}
