package outcome

// Numbering is what a region knows about the numbered records that one machine has made for one agent.
type Numbering struct {
	_       struct{} `cbor:",toarray"`
	AgentID string   `json:"agent_id"`
	Machine string   `json:"machine"` // the id that the machine chose; its sessions begin with "hook-" and this id

	Series  string `json:"series"`   // id of the present sequence of numbers
	Former  string `json:"former"`   // id of the sequence before it; empty if there is none
	Highest int64  `json:"highest"`  // highest number of the present sequence
	HeardAt Time   `json:"heard_at"` // when its last record arrived, by the region's clock

	Gaps []RecordGap `json:"gaps,omitempty"` // oldest first
}

// RecordGap is a range of numbers whose records have not arrived, although a later one has.
type RecordGap struct {
	_      struct{} `cbor:",toarray"`
	Series string   `json:"series"`
	First  int64    `json:"first"`
	Last   int64    `json:"last"`  // 0 if the machine began a new sequence, so that nobody knows where this one ended
	Since  Time     `json:"since"` // when the region noticed it, by its clock
}
