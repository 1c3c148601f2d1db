package effect

import "slices"

// covers reports whether an operation of a declared type may have an effect with this verb.
// Reading is covered by every type. Apart from that, write covers writing, delete covers writing and deleting, and send
// covers sending. All other types, such as execute, cover every effect.
func covers(operationType string, does Verb) bool {
	switch operationType {
	case "read":
		return does == Read
	case "write":
		return does == Read || does == Write
	case "delete":
		return does == Read || does == Write || does == Delete
	case "send":
		return does == Read || does == Send
	default:
		return true
	}
}

// Undeclared returns the distinct verbs of the effects that an operation's declared type does not cover.
func Undeclared(operationType string, effects []Effect) []string {
	var verbs []string
	for i := range effects {
		if does := effects[i].Does; !covers(operationType, does) && !slices.Contains(verbs, string(does)) {
			verbs = append(verbs, string(does))
		}
	}
	return verbs
}
