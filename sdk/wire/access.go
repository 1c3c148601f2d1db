package wire

// Grant is an invitation, a key or a token that a region's ledger knows. Package protocol/grant has the kinds, roles
// and states. Keys are hexadecimal, and times are in the form of RFC 3339.
type Grant struct {
	Name       string `json:"name"`
	Kind       string `json:"kind"`
	Role       string `json:"role"`
	State      string `json:"state"` // by the clock of the responding node
	Key        string `json:"key"`   // a public key, or the hash of a token
	Owner      string `json:"owner,omitempty"`
	Operator   string `json:"operator"`             // key of the operator who issued it, or of the successor
	Issued     int64  `json:"issued"`               // index of the entry that issued it, or its invitation
	Invitation string `json:"invitation,omitempty"` // name of the invitation that admitted it
	Via        string `json:"via,omitempty"`        // key of that invitation
	Created    string `json:"created"`
	Expires    string `json:"expires,omitempty"`
	Revoked    string `json:"revoked,omitempty"`

	Reusable bool  `json:"reusable,omitempty"`
	Uses     int64 `json:"uses,omitempty"` // of a reusable invitation: its holders now
	Max      int64 `json:"max,omitempty"`

	Leased    bool              `json:"leased,omitempty"`
	Accepted  bool              `json:"accepted,omitempty"` // a voter that still waits may follow as a read replica
	Label     string            `json:"label,omitempty"`    // a region's name, or the name that a voter would like
	Keys      map[string]string `json:"keys,omitempty"`     // further public keys, by purpose
	Addresses []string          `json:"addresses,omitempty"`
	Agents    []string          `json:"agents,omitempty"`
	Teams     []string          `json:"teams,omitempty"` // of its approver, or of its future agents

	// It is also revoked with these operators: the one who accepted it, and the last one who set its teams.
	AcceptedBy *Issuer `json:"accepted_by,omitempty"`
	TeamsBy    *Issuer `json:"teams_by,omitempty"`

	InvitedBy *Issuer `json:"invited_by,omitempty"` // of an operator's login; it does not end with that operator
}

// Issuer is an operator who has added a right to a grant.
type Issuer struct {
	Operator string `json:"operator"` // its key, or that of its successor
	Entry    int64  `json:"entry"`    // index of the entry that added the right
}

// Grants is one page of a region's grants, sorted by name.
type Grants struct {
	Grants []Grant `json:"grants"`
	Next   string  `json:"next,omitempty"`
	AsOf   int64   `json:"as_of"` // size of the ledger whose grants these are
}

// AccessRequest is the request of a node without an invitation. It is only in the memory of a voter, and disappears
// soon after the node stops repeating it.
type AccessRequest struct {
	Fingerprint string `json:"fingerprint"`
	Key         string `json:"key"`
	Role        string `json:"role"`
	Name        string `json:"name,omitempty"`    // set by the voter; a stranger cannot choose one
	Owner       string `json:"owner,omitempty"`   // the same
	Address     string `json:"address,omitempty"` // the IP address from which it came
	Since       string `json:"since"`
}

// AccessRequests are the pending requests of a region, oldest first.
type AccessRequests struct {
	Requests []AccessRequest `json:"requests"`
	Unheard  []string        `json:"unheard,omitempty"` // names of the voters whose requests are missing
}
