package dialect

import (
	"slices"
	"strings"
)

// storedDepthMax is deeper than any part of a message in any API.
const storedDepthMax = 32

// NamesStoredObject reports whether the request could make a backend use something that an earlier request has stored
// there: a response, an item of one, a conversation, a file or a container. It also returns true if it cannot tell.
// The IDs from [Request.OnItem], for which isOwn is true, do not count.
func (r *Request) NamesStoredObject(isOwn func(id string) bool) bool {
	doc := parse(r.Body)
	return namesStoredObject("", doc, 0, isOwn) || *doc.fault != nil
}

// namesStoredObject searches a field. Its name is in lower case and without underscores, because some servers accept
// fileId for file_id. The elements of a list have the name of the list.
func namesStoredObject(name string, field value, depth int, isOwn func(string) bool) bool {
	if item := itemNamedBy(name, field); item.isPresent() && !isOwn(item.text()) {
		return true
	}
	if depth > storedDepthMax || isReference(name, field) {
		return true
	}

	for item := range field.items() {
		if namesStoredObject(name, item, depth+1, isOwn) {
			return true
		}
	}

	// A prompt's variable can be a file, and proxies copy extra_body to the top. No name exempts their fields.
	searchesAll := name == "variables" || name == "extrabody"
	return slices.ContainsFunc(field.members, func(m member) bool {
		folded := strings.ToLower(strings.ToUpper(m.name))
		isOpaque := isFreeForm(folded, depth) || folded == "arguments" || folded == "input_examples"
		if isOpaque && !searchesAll {
			return false
		}
		return namesStoredObject(strings.ReplaceAll(folded, "_", ""), field.child(m.raw), depth+1, isOwn)
	})
}

// visitIDsOfItem passes on the IDs that a client sends back with an output item of Responses.
func visitIDsOfItem(item value, visit func(id string)) {
	ids := []value{item.get("id"), item.get("container_id")}
	for part := range item.get("content").items() {
		for citation := range part.get("annotations").items() {
			ids = append(ids, citation.get("container_id"), citation.get("file_id"))
		}
	}

	for _, id := range ids {
		if id.startsWith('"') {
			visit(id.text())
		}
	}
}

// itemNamedBy returns the ID that a field itself names, if it is of a kind that [visitIDsOfItem] passes on.
func itemNamedBy(name string, field value) value {
	switch {
	case name == "approvalrequestid", name == "containerid", name == "fileid":
		return field.unlessEmpty()
	case name == "input" && field.get("id").isPresent() && !isSelfContained(field):
		return field.get("id")
	}
	return value{}
}

// isReference reports whether a field itself names a stored object.
func isReference(name string, field value) bool {
	switch name {
	case "previousresponseid", "conversation", "conversationid", "cachedcontent", "vectorstoreid", "skillid":
		return field.unlessEmpty().isPresent()
	case "container":
		return (field.startsWith('"') && field.text() != "auto") || field.get("id").isPresent()
	case "audio":
		return field.get("id").isPresent()
	case "thread": // the same field in diagnostics only compares caches
		return field.get("previous_message_id").isPresent()
	}

	if !field.startsWith('"') {
		return false
	}

	// Qwen and Moonshot name uploads by URLs with schemes of their own, in a message's text or in a part's URL.
	if name == "content" || name == "text" || strings.HasSuffix(name, "url") {
		text := field.text()
		return strings.HasPrefix(text, "fileid://") || strings.HasPrefix(text, "ms://")
	}

	// These are lists such as file_ids and vector_store_ids.
	return strings.HasSuffix(name, "ids")
}

// isSelfContained reports whether an input item of Responses has its own content. A backend completes any other item
// from what it has stored under its id. An item_reference needs no type, so only known kinds pass.
func isSelfContained(item value) bool {
	has := func(name string) bool { return item.get(name).unlessEmpty().isPresent() }

	switch kind := item.get("type").text(); kind {
	case "", "message":
		return has("role") && item.get("content").isPresent()
	case "reasoning", "compaction":
		return has("encrypted_content") || has("content")
	case "function_call", "custom_tool_call", "local_shell_call", "shell_call", "apply_patch_call", "computer_call":
		return has("call_id")
	default:
		return strings.HasSuffix(kind, "_call_output") && item.get("output").isPresent()
	}
}
