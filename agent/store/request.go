package store

import "time"

// RequestNote says what a home has done about a call that asks for an approval. It keeps repeats of the call from
// asking again. Whether the call is approved, only the region knows.
type RequestNote struct {
	Record    string    `json:"record,omitempty"`    // id in the log of the last attempt that asked
	At        time.Time `json:"at,omitzero"`         // when it asked
	Queued    bool      `json:"queued,omitempty"`    // its item is in the outbox
	Entry     int64     `json:"entry,omitempty"`     // of the request, once the region has it
	Refusal   string    `json:"refusal,omitempty"`   // why the region did not take it as a request
	Withdrawn bool      `json:"withdrawn,omitempty"` // by the application, which the region does not know yet
}

// RequestNote returns the note about the call with an id. Notes are forgotten as responses are, and are then empty.
func (tx *Tx) RequestNote(call string) (note RequestNote) {
	row{tx.Response("request " + call).Summary}.decode(0, &note) // without a note, the call asks again

	// Somebody may have deleted the item.
	note.Queued = note.Queued && tx.queryRow("SELECT 1 FROM outbox") != nil
	return note
}

// PutRequestNote replaces the note about the call with an id.
func (tx *Tx) PutRequestNote(call string, note RequestNote) {
	tx.PutResponse("request "+call, Response{Summary: asJSON(note)})
}
