package outcome

// Numbering is a region's view of the numbered records that one machine has created for one agent.
type Numbering struct {
	_       struct{} `cbor:",toarray"`
	AgentID string   `json:"agent_id"`
	Machine string   `json:"machine"` // ID chosen by the machine; its session IDs start with "hook-" and this ID

	Series   string `json:"series"`    // ID of the current sequence
	Former   string `json:"former"`    // ID of the previous sequence, if any
	Highest  int64  `json:"highest"`   // highest number in the current sequence
	LastSeen Time   `json:"last_seen"` // when its last record arrived, by the region's clock

	Gaps []RecordGap `json:"gaps,omitempty"` // oldest first
}

// RecordGap is a range of numbers whose records have not arrived, although a later one has.
type RecordGap struct {
	_      struct{} `cbor:",toarray"`
	Series string   `json:"series"`
	First  int64    `json:"first"`
	Last   int64    `json:"last"`  // 0 if the machine started a new sequence, so the end of this one is unknown
	Since  Time     `json:"since"` // when the region noticed it, by its clock
}
