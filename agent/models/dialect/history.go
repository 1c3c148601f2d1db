package dialect

import (
	"cmp"
	"strings"
)

// HistoryMax limits the texts of [Request.History]. A growing conversation has sent the older ones before.
const HistoryMax = 1024

// Text is something that the model reads: a message of the user or the application, or the result of a call.
type Text struct {
	Content  []byte // JSON; a string, unless it is a result
	IsResult bool
	Call     ToolCall // of a result; it has no name if only the backend has the call
}

// Plain returns the content of a message.
func (t Text) Plain() string { return string(unquote(t.Content)) }

// HasTools reports whether the request offers tools to the model.
func (r *Request) HasTools() bool {
	doc := r.doc.withOwnFault()
	return len(doc.get("tools").raw) > len("[]") || doc.get("functions").isPresent()
}

// withOwnFault returns the value with a fault of its own, so that reading it changes nothing in its document.
func (v value) withOwnFault() value {
	v.fault = new(error)
	return v
}

// History returns the latest texts of the conversation, the oldest first. It leaves out what the model wrote.
func (r *Request) History() []Text {
	own := Request{API: r.API, doc: r.doc.withOwnFault()}
	read := history{calls: map[string]ToolCall{}}
	read.addMessage(own.doc.withOwnFault().get("system"))
	read.addMessage(own.doc.withOwnFault().get("instructions"))
	if conversation := own.conversation(); conversation.startsWith('"') {
		read.addMessage(conversation)
	}

	// The odd arguments of one call must not hide the results after it.
	for message := range own.conversation().items() {
		read.visitMessage(message.withOwnFault())
	}
	return read.texts
}

// history collects the texts of a conversation.
type history struct {
	texts []Text
	calls map[string]ToolCall // those without a result so far, by id
}

func (h *history) visitMessage(message value) {
	kind := message.get("type").text()
	role := message.get("role").text()
	itemID := cmp.Or(message.get("call_id").text(), message.get("id").text())

	switch {
	case strings.HasSuffix(kind, "_call"):
		name, arguments := callOf(kind, message)
		h.addCall(itemID, name, arguments)
	case strings.HasSuffix(kind, "_call_output"):
		h.addResult(itemID, message.get("output"))
	case role == "assistant":
		h.addCalls(message)
	case role == "tool" || role == "function":
		h.addResult(message.get("tool_call_id").text(), message.get("content"))
	case role == "user" || role == "system" || role == "developer":
		h.addMessage(message.get("content"))
	}
}

func (h *history) addCalls(message value) {
	addFunction := func(id string, function value) {
		if function.isPresent() {
			h.addCall(id, function.get("name").text(), []byte(function.get("arguments").text()))
		}
	}

	addFunction("", message.get("function_call"))
	for made := range message.get("tool_calls").items() {
		addFunction(made.get("id").text(), made.get("function"))
	}
	for part := range message.get("content").items() {
		if part.get("type").text() == "tool_use" {
			h.addCall(part.get("id").text(), part.get("name").text(), part.getWhole("input").raw)
		}
	}
}

func (h *history) addCall(id, name string, arguments []byte) {
	// With two calls of one id, the result of a web page could pass for that of a local command.
	if _, isTaken := h.calls[id]; isTaken {
		h.calls[id] = ToolCall{}
	} else if len(h.calls) < HistoryMax {
		h.calls[id] = ToolCall{ID: id, Name: name, Arguments: arguments}
	}
}

// addMessage adds the content of a message. A text that follows a result in it is the tool's, and not the user's.
func (h *history) addMessage(content value) {
	if content.startsWith('"') {
		h.add(Text{Content: content.raw})
	}

	afterResult := false
	for part := range content.items() {
		if part.get("type").text() == "tool_result" {
			afterResult = true
			h.addResult(part.get("tool_use_id").text(), part.get("content"))
		} else if text := part.withOwnFault().get("text"); text.startsWith('"') && !afterResult {
			h.add(Text{Content: text.raw})
		}
	}
}

func (h *history) addResult(id string, output value) {
	made := h.calls[id]
	delete(h.calls, id)
	if !strings.HasPrefix(made.Name, DeniedTool) {
		h.add(Text{Content: output.raw, IsResult: true, Call: made})
	}
}

func (h *history) add(text Text) {
	if len(h.texts) == HistoryMax {
		h.texts = h.texts[1:]
	}
	h.texts = append(h.texts, text)
}
