package wire

// Grant is an invitation, key, or token recorded in a region's ledger. Package protocol/grant defines the kinds, roles,
// and states. Keys are hex-encoded, and times are in RFC 3339 format.
type Grant struct {
	Name       string `json:"name"`
	Kind       string `json:"kind"`
	Role       string `json:"role"`
	State      string `json:"state"` // according to the responding node's clock
	Key        string `json:"key"`   // a public key, or the hash of a token
	Owner      string `json:"owner,omitempty"`
	Operator   string `json:"operator"`             // key of the issuing operator or their successor
	Issued     int64  `json:"issued"`               // index of the entry that issued it, or its invitation
	Invitation string `json:"invitation,omitempty"` // name of the invitation that admitted it
	Via        string `json:"via,omitempty"`        // key of that invitation
	Created    string `json:"created"`
	Expires    string `json:"expires,omitempty"`
	Revoked    string `json:"revoked,omitempty"`

	Reusable bool  `json:"reusable,omitempty"`
	Uses     int64 `json:"uses,omitempty"` // current number of holders of a reusable invitation
	Max      int64 `json:"max,omitempty"`

	Leased    bool              `json:"leased,omitempty"`
	Accepted  bool              `json:"accepted,omitempty"` // a pending voter may replicate as a read replica
	Label     string            `json:"label,omitempty"`    // region name, or the name requested by a voter
	Keys      map[string]string `json:"keys,omitempty"`     // additional public keys, by purpose
	Addresses []string          `json:"addresses,omitempty"`
	Agents    []string          `json:"agents,omitempty"`
	Teams     []string          `json:"teams,omitempty"` // teams of its approver or future agents

	// AcceptedBy is the operator who accepted the grant. Revoking that operator, or the operator who last set the
	// grant's teams, also revokes the grant.
	AcceptedBy *Issuer `json:"accepted_by,omitempty"`
	TeamsBy    *Issuer `json:"teams_by,omitempty"`

	InvitedBy *Issuer `json:"invited_by,omitempty"` // inviter of an operator login; revoking them doesn't revoke it
}

// Issuer identifies an operator who added a permission to a grant.
type Issuer struct {
	Operator string `json:"operator"` // key of the operator or their successor
	Entry    int64  `json:"entry"`    // index of the entry that added the permission
}

// Grants is one page of a region's grants, sorted by name.
type Grants struct {
	Grants []Grant `json:"grants"`
	Next   string  `json:"next,omitempty"`
	AsOf   int64   `json:"as_of"` // ledger size when the grants were read
}

// AccessRequest is a join request from a node that has no invitation. It is held only in a voter's memory and expires
// soon after the node stops retrying.
type AccessRequest struct {
	Fingerprint string `json:"fingerprint"`
	Key         string `json:"key"`
	Role        string `json:"role"`
	Name        string `json:"name,omitempty"`    // assigned by the voter, not by the requester
	Owner       string `json:"owner,omitempty"`   // assigned by the voter, not by the requester
	Address     string `json:"address,omitempty"` // source IP address
	Since       string `json:"since"`
}

// AccessRequests lists a region's pending access requests, oldest first.
type AccessRequests struct {
	Requests      []AccessRequest `json:"requests"`
	MissingVoters []string        `json:"missing_voters,omitempty"` // names of the voters whose requests are missing
}
