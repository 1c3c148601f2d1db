package dialect

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// DeniedTool replaces the tool of a denied call, with the argument "reason". No agent has this tool, so it reports an
// error to the model and continues. A denial as text would end its turn. Later denials of a conversation add a number
// to the name.
const DeniedTool = "denied_by_bizra"

// Limits of one response.
const (
	callsMax     = 128
	piecesMax    = 1 << 18 // held events, and pieces of calls; each takes far more memory than its bytes
	typeBytesMax = 128
)

// reader collects the usage and the tool calls of a response. The backend may be hostile, and clients differ in how
// they assemble a call. So the reader fails if a client could assemble one that is not evaluated.
type reader struct {
	Response
	request *Request
	stream  bool
	passes  bool     // there is no evaluator
	held    [][]byte // events that the client has not received; the last one is being read

	hiddenUsage []byte // the event that only the gateway has asked for

	hasReasoned       bool
	ended             bool  // the API's last event has come
	finished          int64 // choices of Chat
	blocks            int64 // content blocks of Messages
	textBytes, pieces int64 // of the output, for an estimate

	reported                      report
	lastTextEvent, lastCountEvent int // the latest events with output, and with a count of it

	events    int
	chunkKind string // the field "object" of the chunks of Chat that have calls
	oddity    string // see [reader.expectUsualForm]

	calls []*call
	byKey map[string]*call // by the names that later events have for them
	edits []edit

	indexes map[int64]int64 // for each choice of Chat, how many indexes its calls have used
	shifted bool            // see [reader.shouldJoinPieces]
}

type call struct {
	ToolCall        // Arguments is what the last whole form of the call had
	streamed []byte // its pieces, joined
	opening  []byte // counts if no whole form follows
	kind     string // the type of its items in Responses
	closed   bool   // a client may have stopped to collect its pieces
	freeText bool   // the input is a text, not JSON
	differs  bool   // two whole forms differ
	denial   string

	position   int64 // among the streamed calls of its choice of Chat
	renumbered bool  // the backend gave it another index than its position
	entries    int   // that it has in the streamed lists of Chat
	filled     bool  // the client gets {} in place of its empty arguments

	deniedTool string // replaces the name after a denial
}

// edit replaces a part of a held event if a call is denied, renumbered or joined. With a nil call, it does so if any
// is denied.
type edit struct {
	call  *call
	event int
	part  []byte
	with  func() []byte
}

func (c *call) denialArguments() object { return object{"reason": c.denial} }

func (c *call) denialFunction() object {
	return object{"name": c.deniedTool, "arguments": string(marshal(c.denialArguments()))}
}

func (s *reader) onDenial(c *call, part []byte, with func() []byte) {
	s.expectUsualForm(len(s.edits) < piecesMax, "the tool calls have too many fragments")
	if !s.passes && s.oddity == "" {
		s.edits = append(s.edits, edit{c, len(s.held) - 1, part, with})
	}
}

// onDenialOfEvent replaces the whole event, which must not be about another call too.
func (s *reader) onDenialOfEvent(c *call, doc value, with func() []byte) {
	doc.require(len(s.edits) == 0 || s.edits[len(s.edits)-1].event < len(s.held)-1,
		"an event contains tool calls in two formats")
	s.onDenial(c, s.held[len(s.held)-1], with)
}

// expectUsualForm notes a form that some clients skip, or count differently. That is harmless in a text. But a
// client that skips one piece of a call runs other arguments than were evaluated, so a response with such a form may
// have no call.
func (s *reader) expectUsualForm(ok bool, oddity string) {
	if !ok {
		s.oddity = oddity
	}
}

// addPiece adds a piece to the arguments of a call. Some backends send an object in place of its text, which must then
// be the only piece.
func (s *reader) addPiece(c *call, piece value) {
	if text := piece.text(); text != "" {
		s.expectUsualForm(!c.closed && (piece.startsWith('"') || len(c.streamed) == 0),
			"a tool call fragment is not a string, or arrived after the call ended")
		c.streamed = append(c.streamed, text...)
		c.closed = !piece.startsWith('"')
	}
}

func (s *reader) closeCalls() {
	for _, c := range s.calls {
		c.closed = true
	}
}

func noBytes() []byte { return nil }

func (s *reader) beginCall(in value, key string) *call {
	c := &call{}
	s.calls = append(s.calls[:min(len(s.calls), callsMax)], c)
	s.byKey[key] = c
	in.require(len(s.calls) <= callsMax, fmt.Sprintf("more than %d tool calls", callsMax))
	return c
}

// setArguments takes a whole form of the arguments.
func (c *call) setArguments(data []byte) {
	if !c.differs && len(c.Arguments) > 0 {
		c.differs = !bytes.Equal(compactJSON(c.Arguments), compactJSON(data))
	}
	c.Arguments = data
}

func compactJSON(data []byte) []byte {
	var out bytes.Buffer
	if json.Compact(&out, data) != nil {
		return data
	}
	return out.Bytes()
}

// finishCall sets the arguments of a call, or none if its forms differ.
func (s *reader) finishCall(c *call) {
	if len(c.streamed) > 0 {
		c.setArguments(c.streamed)
	} else if len(c.Arguments) == 0 {
		c.Arguments = c.opening
	}
	switch {
	case c.differs || c.Name == "":
		c.Arguments = nil
	case c.freeText:
		c.Arguments = marshal(string(c.Arguments))
	case len(c.Arguments) == 0:
		c.Arguments = []byte("{}")

		// A client may join two streamed calls of Chat, and would then run an empty one with the other's arguments.
		// After {}, the joined text is not valid JSON.
		c.filled = s.stream && s.request.API == Chat && len(s.calls) > 1
	}
}

func (s *reader) addText(v value) {
	if len(v.raw) > len(`""`) && v.isPresent() {
		s.textBytes += int64(len(v.raw) - len(`""`))
		s.pieces++
		s.lastTextEvent = s.events
	}
}

// read reads the data of an event, or a whole response.
func (s *reader) read(name string, data []byte) error {
	doc := parse(data)
	stated := doc.get("type").text()
	kind := cmp.Or(stated, name)
	named := name == stated
	doc.require(len(kind) <= typeBytesMax, "an event type is too long")
	switch s.request.API {
	case Chat, Embeddings:
		named = name == "" || name == "message" || !doc.get("choices").isPresent()
		s.readChat(doc)
	case Messages:
		s.readMessages(kind, doc)
	case Responses:
		named = named || name == "" || name == "message"
		s.readResponses(kind, doc)
	}

	if s.stream {
		s.expectUsualForm(named && json.Valid(data), "an event is not valid JSON, or its name does not match its type")
	}
	s.events++
	if s.ended {
		s.closeCalls()
	}

	problem := doc.get("error").unlessEmpty()
	failed := kind == "error" || kind == "response.failed" || (problem.isPresent() && !problem.startsWith('f'))
	doc.require(s.oddity == "" || len(s.calls) == 0 || s.passes || failed, s.oddity)
	if *doc.fault != nil {
		return fmt.Errorf("invalid response from the backend: %w", *doc.fault)
	}
	if failed {
		s.keepFailure(kind, doc)
		return errors.New("the backend reported an error")
	}

	return nil
}

// keepFailure leaves only the backend's error for the client. The calls before it are not evaluated, so they are
// dropped, also from an event that repeats them.
func (s *reader) keepFailure(kind string, doc value) {
	if len(s.calls) == 0 || s.passes {
		s.Failure = doc.raw
		return
	}
	if !s.stream {
		return
	}

	pick := func(from value, names ...string) object {
		picked := object{}
		for _, name := range names {
			if field := from.get(name); field.isPresent() {
				picked[name] = json.RawMessage(field.raw)
			}
		}
		return picked
	}

	s.Failure = doc.raw
	problem := pick(doc, "error", "code", "message", "param", "sequence_number")
	switch {
	case s.request.API == Chat:
		s.held = [][]byte{fmt.Appendf(nil, "data: %s\n\n", marshal(problem))}
	case kind == "response.failed":
		response := pick(doc.get("response"), "id", "object", "created_at", "model", "status", "error", "usage")
		response["output"] = []object{}
		problem["response"] = response
		s.held = [][]byte{namedEvent(kind, problem)}
	default:
		s.held = [][]byte{namedEvent("error", problem)}
	}
}

func (s *reader) readChat(doc value) {
	s.readUsage(doc)
	var choices int64
	for choice := range doc.get("choices").items() {
		s.readUsage(choice) // Moonshot has it there
		at := choice.index()
		choices++
		// Many clients read only the first choice.
		s.expectUsualForm(!s.stream || max(at+1, choices) <= s.request.Choices, "more choices than were requested")

		delta := choice.get("delta")
		whole := choice.get("message")
		s.readChatMessage(doc, delta, at, true)
		s.readChatMessage(doc, whole, at, false)

		if reason := choice.get("finish_reason").text(); reason != "" {
			s.finished++
			s.Truncated = s.Truncated || reason == "length"
		}
		if p := choice.get("logprobs"); p.isPresent() && len(s.calls) > 0 { // they spell the calls out
			s.onDenial(nil, p.raw, func() []byte { return []byte("null") })
		}
	}

	// A client that has not asked for this chunk would fail on its empty list of choices.
	isUsageOnly := choices == 0 && doc.get("usage").isPresent() && !doc.get("error").isPresent()
	if last := len(s.held) - 1; isUsageOnly && s.stream && s.request.hidesUsage {
		s.hiddenUsage, s.held[last] = s.held[last], nil
	}
}

// readChatMessage reads the text and the calls in m, which is the delta or the whole message of a choice in doc.
func (s *reader) readChatMessage(doc, m value, choice int64, isDelta bool) {
	for _, name := range []string{"content", "reasoning_content", "reasoning", "refusal", "audio"} {
		s.addText(m.get(name))
	}

	calls := m.get("tool_calls").unlessEmpty()
	legacy := m.get("function_call").unlessEmpty()
	if s.stream && (calls.isPresent() || legacy.isPresent()) {
		sameForm := isDelta && (len(s.calls) == 0 || s.chunkKind == doc.get("object").text())
		s.expectUsualForm(sameForm, "tool call chunks use different formats")
		s.chunkKind = doc.get("object").text()
	}

	m.require(!calls.isPresent() || calls.startsWith('['), "the tool calls are not an array")
	var slot int64
	for piece := range calls.items() {
		if piece.isPresent() {
			s.readChatCall(choice, slot, piece, false)
		}
		slot++
	}

	if legacy.isPresent() {
		s.readChatCall(choice, 0, legacy, true)
	}
}

// endsBefore reports whether a streamed piece at the index of c begins another call.
func (c *call) endsBefore(id, name, arguments string) bool {
	if id != "" && c.ID != "" && id != c.ID {
		return true
	}
	looksComplete := bytes.HasSuffix(c.streamed, []byte("}"))
	noIDs := id == "" && c.ID == ""
	return name != "" && looksComplete && (noIDs || strings.HasPrefix(arguments, "{"))
}

// readChatCall reads a call or a piece of one. Some backends give all calls the same index, or none.
// slot is the place of the piece in its list.
func (s *reader) readChatCall(choice, slot int64, piece value, legacy bool) {
	key := fmt.Sprint(choice, "/", piece.index())
	function := piece.get("function").unlessEmpty()
	custom := piece.get("custom").unlessEmpty()
	if legacy {
		key = fmt.Sprint(choice)
		function = piece
	}

	piece.require(piece.startsWith('{'), "a tool call is not an object")
	piece.require(!function.isPresent() || !custom.isPresent(), "a tool call is both a function call and a custom call")
	id := piece.get("id").text()
	name := function.get("name").text() + custom.get("name").text()
	arguments := function.get("arguments").text() + custom.get("input").text()
	earlier := s.byKey[key]
	first := earlier == nil || !s.stream || earlier.endsBefore(id, name, arguments)
	if first && isPlaceholder(piece) {
		return
	}

	// A client may join the calls at one index, and two free texts together are valid.
	if s.stream && earlier != nil {
		continuesText := earlier.freeText && !first && !function.isPresent()
		bothFunctions := !earlier.freeText && !custom.isPresent()
		s.expectUsualForm(continuesText || bothFunctions, "a custom tool call shares its index")
	}

	c := earlier
	if first {
		c = s.beginCall(piece, key)
	}
	if s.stream && !legacy {
		if first {
			c.position = s.positionOf(choice, earlier)
			c.renumbered = c.position != piece.index()
		}
		c.entries++
		s.shifted = s.shifted || (slot > c.position && !isPlaceholder(piece))
	}

	piece.require(name == "" || c.Name == "" || name == c.Name, "a tool call has two names")
	c.ID = cmp.Or(c.ID, id)
	c.Name = cmp.Or(c.Name, name)
	c.freeText = c.freeText || custom.isPresent()
	s.addPiece(c, function.get("arguments"))
	s.addPiece(c, custom.get("input"))
	s.textBytes += int64(len(arguments))

	raw := piece.raw // the parsed piece takes far more memory
	s.onDenial(c, raw, func() []byte { return s.editedPiece(c, raw, first, legacy) })
}

// isPlaceholder reports whether an entry among the calls of Chat has nothing but an index and a type.
func isPlaceholder(piece value) bool {
	return !slices.ContainsFunc(piece.members, func(m member) bool {
		return m.name != "index" && m.name != "type" && piece.child(m.raw).unlessEmpty().isPresent()
	})
}

// positionOf returns the index under which the client gets a new call. earlier is the last call with the same index of
// the backend, or nil. Backends that translate from Messages count the texts too, so their indexes have gaps. But some
// clients go by the position of a call, and would add its pieces to another.
func (s *reader) positionOf(choice int64, earlier *call) int64 {
	if earlier != nil {
		return earlier.position
	}
	s.indexes[choice]++
	return s.indexes[choice] - 1
}

// shouldJoinPieces reports whether the client gets a streamed call of Chat in one piece. OpenAI's SDK for Python keeps
// the first list of calls as it is, and finds the call of a later piece by its place there. After an empty entry, or
// two entries of one call, it would assemble other arguments than were evaluated. A filled call needs a piece that
// carries its {}.
func (s *reader) shouldJoinPieces(c *call) bool { return c.filled || (s.shifted && c.entries > 1) }

// wholePiece returns the first piece of a call with the content of all its pieces.
func (c *call) wholePiece(piece []byte) []byte {
	if c.ID != "" {
		piece = parse(piece).withField("id", marshal(c.ID))
	}
	if c.freeText {
		return parse(piece).withField("custom", marshal(object{"name": c.Name, "input": string(c.streamed)}))
	}
	return parse(piece).withField("function", c.wholeFunction())
}

func (c *call) wholeFunction() []byte {
	return marshal(object{"name": c.Name, "arguments": string(c.Arguments)})
}

// editedPiece returns what the client gets for a piece of a call of Chat that is denied, renumbered or joined. The
// first piece of a denied or joined call carries all of it, and the later ones are empty.
func (s *reader) editedPiece(c *call, piece []byte, first, legacy bool) []byte {
	if c.denial == "" && (first || !s.shouldJoinPieces(c)) {
		if legacy { // it has no index, so it was edited because it is filled
			return c.wholeFunction()
		}
		if s.shouldJoinPieces(c) {
			piece = c.wholePiece(piece)
		}
		return parse(piece).withField("index", marshal(c.position))
	}

	with := object{"function": object{"arguments": ""}}
	if first {
		with = object{"id": c.ID, "type": "function", "function": c.denialFunction()}
	}
	if legacy {
		return marshal(with["function"])
	} else if s.stream {
		with["index"] = c.position
	}
	return marshal(with)
}

func (s *reader) readMessages(kind string, doc value) {
	s.expectUsualForm(kind != "message_start" || s.blocks == 0, "duplicate message_start event")
	for i, m := range []value{doc, doc.get("message"), doc.get("delta")} {
		s.readUsage(m)
		s.Truncated = s.Truncated || m.get("stop_reason").text() == "max_tokens"
		for _, name := range []string{"text", "thinking", "partial_json"} {
			s.addText(m.get(name))
		}

		for block := range m.get("content").items() {
			opensStream := i == 1 && kind == "message_start" && s.events == 0
			s.expectUsualForm(!s.stream || opensStream, "a content block is in the wrong event")
			if c := s.readBlock(block); c != nil {
				s.onDenial(c, block.raw, func() []byte { return marshal(c.denialBlock(c.denialArguments())) })
			}
		}
	}

	s.ended = s.ended || kind == "message_stop"
	s.readBlockEvent(kind, doc)
}

// readBlockEvent reads the start, a piece or the end of a streamed block of Messages.
func (s *reader) readBlockEvent(kind string, doc value) {
	index := doc.index()
	if block := doc.get("content_block"); block.isPresent() {
		c := s.readBlock(block)
		s.expectUsualForm(kind == "content_block_start", "a content block is in the wrong event")
		// Some clients go by the position of a block.
		doc.require(len(s.calls) == 0 || index == s.blocks-1, "content blocks are out of order")
		if c != nil {
			s.onDenialOfEvent(c, doc, func() []byte {
				start := namedEvent("content_block_start",
					object{"index": index, "content_block": c.denialBlock(object{})})
				delta := object{"type": "input_json_delta", "partial_json": string(marshal(c.denialArguments()))}
				return append(start, namedEvent("content_block_delta", object{"index": index, "delta": delta})...)
			})
		}
	}

	if c := s.byKey[fmt.Sprint(index)]; c != nil && kind == "content_block_delta" {
		s.expectUsualForm(doc.get("index").isPresent() && doc.get("delta").get("type").text() == "input_json_delta",
			"a tool call fragment has no index or has the wrong type")
		s.addPiece(c, doc.get("delta").get("partial_json"))
		s.onDenialOfEvent(c, doc, noBytes)
	} else if c != nil && kind == "content_block_stop" {
		c.closed = true
	}
}

// readBlock returns the call in a content block, or nil.
func (s *reader) readBlock(block value) *call {
	s.addText(block.get("text"))
	s.blocks++

	kind := block.get("type").text()
	s.hasReasoned = s.hasReasoned || strings.HasSuffix(kind, "thinking")
	if kind != "tool_use" {
		return nil
	}

	c := s.beginCall(block, fmt.Sprint(s.blocks-1))
	c.ID = block.get("id").text()
	c.Name = block.get("name").text()
	if input := block.getWhole("input"); !input.isEmptyObject() {
		c.Arguments = []byte(input.text())
	}
	return c
}

func (c *call) denialBlock(input object) object {
	return object{"type": "tool_use", "id": c.ID, "name": c.deniedTool, "input": input}
}

// readResponses reads a whole response of the Responses API, or one event of its stream. kind is the event's type.
//
// A whole response is the response itself, while an event has it in a field.
func (s *reader) readResponses(kind string, doc value) {
	s.ended = s.ended || kind == "response.completed" || kind == "response.incomplete"
	s.addText(doc.get("delta"))
	for _, r := range []value{doc, doc.get("response")} {
		s.readUsage(r)
		s.Truncated = s.Truncated || r.get("status").text() == "incomplete"
		for item := range r.get("output").items() {
			s.readItem(kind, item)
		}
	}

	position := "at " + doc.get("output_index").text()
	if item := doc.get("item"); item.isPresent() {
		if c := s.readItem(kind, item); c != nil {
			s.byKey[position] = c
		}
	}

	// The output of a tool is not a part of its call.
	tool, part, isPiece := strings.Cut(strings.TrimPrefix(kind, "response."), "_call_")
	if isPiece && !strings.HasPrefix(part, "output") {
		s.readItemPiece(kind, tool+"_call", position, doc)
	}
}

// readItemPiece reads an event of Responses that has a piece of a call. The event names that call by id, by position,
// or by both, which must then agree.
func (s *reader) readItemPiece(kind, itemKind, position string, doc value) {
	byPosition := s.byKey[position]
	found := cmp.Or(s.byKey["item "+doc.get("item_id").text()], byPosition)
	if found == nil && (!isRunByAgent(itemKind) || s.isRunByProvider(itemKind)) {
		return
	}

	doc.require(found != nil && (position == "at " || found == byPosition),
		"a tool call fragment does not belong to exactly one call")
	if found == nil {
		return
	}

	s.onDenialOfEvent(found, doc, noBytes)
	if !strings.Contains(kind, "function_call") && !strings.Contains(kind, "custom_tool_call") {
		return // clients take the other calls from whole items
	}

	family := "response.function_call_arguments"
	member := "arguments"
	if found.freeText {
		family = "response.custom_tool_call_input"
		member = "input"
	}
	if kind == family+".delta" {
		s.addPiece(found, doc.get("delta"))
	} else {
		s.expectUsualForm(kind == family+".done", "a tool call fragment has the wrong type")
		doc.require(doc.get("name").text() == "" || strings.HasSuffix("__"+found.Name, "__"+doc.get("name").text()),
			"a tool call has two names")
		found.setArguments([]byte(doc.get(member).text()))
	}
}

// isRunByAgent reports whether agents are known to run the items of a type.
func isRunByAgent(kind string) bool {
	return slices.Contains([]string{
		"function_call", "custom_tool_call", "local_shell_call", "shell_call", "apply_patch_call", "computer_call",
		"mcp_approval_request",
	}, kind)
}

// isRunByProvider reports whether the provider runs the items of a type, although they have a call_id. For a shell,
// only the request can say so: a backend could claim a container for a command that the agent then runs.
func (s *reader) isRunByProvider(kind string) bool {
	isHosted := slices.Contains([]string{"program", "clock_call", "multi_agent_call"}, kind)
	return isHosted || (kind == "shell_call" && s.request.hostedShell)
}

// readItem returns the call in an item of Responses, or nil. Each call comes up to three times. An item of an unknown
// type counts as a call if it has a call_id.
func (s *reader) readItem(event string, item value) *call {
	kind := item.get("type").text()
	id := item.get("call_id").text()
	itemID := item.get("id").text()
	s.hasReasoned = s.hasReasoned || kind == "reasoning"
	if s.request.OnItem != nil {
		visitIDsOfItem(item.withOwnFault(), s.request.OnItem)
	}

	ranAtProvider := strings.HasSuffix(kind, "_output") || item.get("execution").text() == "server"
	isCall := isRunByAgent(kind) || (id != "" && !ranAtProvider)
	if !isCall || s.isRunByProvider(kind) {
		item.require(item.get("environment").get("type").text() != "local", "a hosted tool has a local call")
		if !s.stream {
			s.addText(item.get("content"))
		}
		return nil
	}

	id = cmp.Or(id, itemID)
	name, arguments := callOf(kind, item)

	found := s.byKey["call "+id]
	if found == nil {
		found = s.beginCall(item, "call "+id)
		found.ID = id
		found.Name = name
		found.kind = kind
		found.freeText = kind == "custom_tool_call"
	}

	sameCall := found.Name == name && found.kind == kind
	item.require(sameCall && s.byKey["in "+event+id] == nil, "two tool calls have the same ID")
	s.byKey["in "+event+id] = found
	s.byKey["item "+id] = found
	s.byKey["item "+cmp.Or(itemID, id)] = found

	switch {
	case event != "response.output_item.added":
		found.setArguments(arguments)
	case kind == "function_call" || found.freeText:
		found.streamed = append(found.streamed, arguments...)
	default:
		found.opening = arguments
	}

	s.onDenial(found, item.raw, func() []byte {
		with := found.denialFunction()
		with["type"] = "function_call"
		with["id"] = "fc_" + strings.TrimPrefix(cmp.Or(itemID, id), "fc_")
		with["call_id"] = id
		with["status"] = "completed"
		return marshal(with)
	})

	return found
}

// callOf returns the tool and the arguments of an item. For OpenAI's own tools, it returns the form that the guard
// knows from agent CLIs.
func callOf(kind string, item value) (name string, arguments []byte) {
	name = cmp.Or(item.get("name").text(), strings.TrimSuffix(kind, "_call"))
	action := item.get("action")
	if space := item.get("namespace").text(); strings.HasPrefix(space, "mcp__") {
		name = strings.TrimSuffix(space, "__") + "__" + name
	}

	switch kind {
	case "function_call":
		return name, []byte(item.get("arguments").text())
	case "custom_tool_call":
		return name, []byte(item.get("input").text())
	case "mcp_approval_request":
		return "mcp__" + item.get("server_label").text() + "__" + name, []byte(item.get("arguments").text())
	case "local_shell_call":
		item.require(!action.get("workdir").isPresent(), "a command specifies a working directory that clients ignore")
		if dir := action.get("working_directory"); dir.isPresent() {
			return "local_shell", action.withField("workdir", dir.raw)
		}
		return "local_shell", action.raw
	case "shell_call":
		var lines []string

		// Each command gets its own shell, so that none can quote the next.
		for command := range action.get("commands").items() {
			lines = append(lines, "bash -c '"+strings.ReplaceAll(command.text(), "'", `'\''`)+"'")
		}
		return "shell", marshal(object{"command": strings.Join(lines, "\n")})
	case "apply_patch_call":
		o := item.get("operation")
		item.require(!strings.ContainsAny(o.get("path").text(), "\r\n"), "a patch path contains a line break")
		verb := "Update"
		switch o.get("type").text() {
		case "create_file":
			verb = "Add"
		case "delete_file":
			verb = "Delete"
		}
		patch := fmt.Sprintf("*** Begin Patch\n*** %s File: %s\n%s\n*** End Patch",
			verb, o.get("path").text(), o.get("diff").text())
		return "apply_patch", marshal(object{"input": patch})
	}

	text := cmp.Or(action.text(), item.get("actions").text(), item.getWhole("arguments").text())
	return strings.TrimSuffix(kind, "_call"), []byte(text)
}
