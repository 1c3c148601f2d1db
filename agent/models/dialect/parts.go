package dialect

import (
	"cmp"
	"fmt"
)

// Parts yields the parts of the conversation as JSON, each with a name by which a person can find it.
func (r *Request) Parts(yield func(name string, data []byte) bool) {
	own := readHead(r.API, r.Body) // a fault must not change the request
	for _, member := range []string{"system", "instructions"} {
		if !yield("the system prompt", own.doc.get(member).raw) {
			return
		}
	}

	calls := map[string]string{} // by id
	number := 0
	for message := range own.conversation().items() {
		number++
		for _, list := range []string{"content", "tool_calls"} {
			for part := range message.get(list).items() {
				if name := nameOfToolPart(part, calls); name != "" && !yield(name, part.raw) {
					return
				}
			}
		}

		kind := cmp.Or(message.get("role").text(), message.get("type").text())
		byPosition := fmt.Sprintf("message %d (%s)", number, kind)
		if !yield(cmp.Or(nameOfToolPart(message, calls), byPosition), message.raw) {
			return
		}
	}

	if input := own.doc.get("input"); input.startsWith('"') {
		yield("the input", input.raw)
	}
}

// nameOfToolPart names a tool call, and adds it to calls. It names a result after its call, whose arguments usually
// have the file. For any other part, it returns "".
func nameOfToolPart(part value, calls map[string]string) string {
	var id string
	for _, member := range []string{"tool_use_id", "tool_call_id", "call_id", "id"} {
		id = cmp.Or(id, part.get(member).text())
	}
	if function := part.get("function"); function.isPresent() {
		part = function
	}

	arguments := cmp.Or(part.get("arguments").text(), part.getWhole("input").text(), part.get("action").text())
	switch {
	case arguments != "":
		calls[id] = cmp.Or(part.get("name").text(), part.get("type").text()) + " " + arguments
		return "the call to " + calls[id]
	case id != "" && calls[id] != "":
		const shownMax = 1000 // many results may name one long call
		return fmt.Sprintf("the result of %.*s", shownMax, calls[id])
	}
	return ""
}
