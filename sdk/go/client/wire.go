package client

import (
	"time"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/wire"
)

// The types of the HTTP API, so that a program needs only this package. Package [wire] describes them.
//
//nolint:revive // one comment for all
type (
	ActiveSession      = wire.ActiveSession
	ActiveSessions     = wire.ActiveSessions
	Activity           = wire.Activity
	ActivityQuery      = wire.ActivityQuery
	Adoption           = wire.Adoption
	Agent              = wire.Agent
	AgentCalls         = wire.AgentCalls
	AgentRecord        = wire.AgentRecord
	Agents             = wire.Agents
	AlarmEvent         = wire.AlarmEvent
	Anchor             = wire.Anchor
	Answered           = wire.Answered
	Approval           = wire.Approval
	Approvals          = wire.Approvals
	AttestationStatus  = wire.AttestationStatus
	Audit              = wire.Audit
	AverageScores      = wire.AverageScores
	Call               = wire.Call
	CallCount          = wire.CallCount
	Certificate        = wire.Certificate
	CertificateEvent   = wire.CertificateEvent
	Certificates       = wire.Certificates
	Child              = wire.Child
	ChildLink          = wire.Link
	Claims             = wire.Claims
	DiskStatus         = wire.DiskStatus
	RetentionStatus    = wire.RetentionStatus
	SetAside           = wire.SetAside
	DocumentStatus     = wire.DocumentStatus
	Entries            = wire.Entries
	IndexLag           = wire.IndexLag
	Entry              = wire.Entry
	EntryQuery         = wire.EntryQuery
	EntryText          = wire.EntryText
	EntryTexts         = wire.EntryTexts
	Epoch              = wire.Epoch
	Epochs             = wire.Epochs
	Evidence           = wire.Evidence
	Expiry             = wire.Expiry
	Federation         = wire.Federation
	FederationRegion   = wire.FederationRegion
	FederationStatus   = wire.FederationStatus
	Gate               = wire.Gate
	GateCount          = wire.GateCount
	GateCounts         = wire.GateCounts
	History            = wire.History
	Holder             = wire.Holder
	Holders            = wire.Holders
	Inclusion          = wire.Inclusion
	Inference          = wire.Inference
	Lanes              = wire.Lanes
	LedgerStatus       = wire.LedgerStatus
	Latency            = wire.Latency
	License            = wire.License
	Licenses           = wire.Licenses
	LocalEvent         = wire.LocalEvent
	Market             = wire.Market
	MarketResource     = wire.MarketResource
	ModelAudit         = wire.ModelAudit
	ModelUse           = wire.ModelUse
	Models             = wire.Models
	Memory             = wire.Memory
	MemoryHistory      = wire.MemoryHistory
	MemoryQuery        = wire.MemoryQuery
	Network            = wire.Network
	NetworkRegion      = wire.NetworkRegion
	Node               = wire.Node
	Outlook            = wire.Outlook
	ParentStatus       = wire.ParentStatus
	Pattern            = wire.Pattern
	PatternFilter      = wire.PatternFilter
	PatternRecord      = wire.PatternRecord
	Patterns           = wire.Patterns
	Peer               = wire.Peer
	Peers              = wire.Peers
	Problem            = wire.Problem
	Progress           = wire.Progress
	ProofResult        = wire.ProofResult
	Proposal           = wire.Proposal
	Numbering          = wire.Numbering
	Quota              = wire.Quota
	RaftStatus         = wire.RaftStatus
	Reach              = wire.Reach
	Reachability       = wire.Reachability
	Receipt            = wire.Receipt
	RegionPeers        = wire.RegionPeers
	RegionStatus       = wire.RegionStatus
	Restored           = wire.Restored
	RuleDecision       = wire.RuleDecision
	Sample             = wire.Sample
	SealStatus         = wire.SealStatus
	SaltedDigest       = wire.SaltedDigest
	Sent               = wire.Sent
	Session            = wire.Session
	Sessions           = wire.Sessions
	Snapshot           = wire.Snapshot
	Snapshots          = wire.Snapshots
	AgentStatus        = wire.AgentStatus
	StateVersionStatus = wire.StateVersionStatus
	Status             = wire.Status
	Tip                = wire.Tip
	Trace              = wire.Trace
	TracePoint         = wire.TracePoint
	Trade              = wire.Trade
	Tree               = wire.Tree
	TwinStatus         = wire.TwinStatus
	VoterReach         = wire.VoterReach
	VoterStatus        = wire.VoterStatus
)

// Policy is [wire.Policy] with a method to complete proofs.
type Policy wire.Policy

// The constants of the HTTP API. Package [wire] describes them.
const (
	AdoptionBytesMax   = wire.AdoptionBytesMax
	AlarmCertificate   = wire.AlarmCertificate
	AlarmDiverged      = wire.AlarmDiverged
	AlarmEvidence      = wire.AlarmEvidence
	AlarmForked        = wire.AlarmForked
	AlarmRefused       = wire.AlarmRefused
	AlarmRefuses       = wire.AlarmRefuses
	ApprovalClick      = wire.ApprovalClick
	ApprovalSigned     = wire.ApprovalSigned
	ApprovalStanding   = wire.ApprovalStanding
	BatchBytesMax      = wire.BatchBytesMax
	BatchLinesMax      = wire.BatchLinesMax
	CallAllowed        = wire.CallAllowed
	CallApproved       = wire.CallApproved
	CallAsked          = wire.CallAsked
	CallObserved       = wire.CallObserved
	CallExpired        = wire.CallExpired
	CallRejected       = wire.CallRejected
	CallDenied         = wire.CallDenied
	CallUnchecked      = wire.CallUnchecked
	CallUnjudged       = wire.CallUnjudged
	CallWaiting        = wire.CallWaiting
	CertificatesMax    = wire.CertificatesMax
	DocumentBytesMax   = wire.DocumentBytesMax
	EventAlarm         = wire.EventAlarm
	EventBeat          = wire.EventBeat
	EventCertificate   = wire.EventCertificate
	EventLocal         = wire.EventLocal
	EventReceipt       = wire.EventReceipt
	EventRestored      = wire.EventRestored
	ExpiresCertificate = wire.ExpiresCertificate
	ExpiresInvitation  = wire.ExpiresInvitation
	ExpiresSoon        = wire.ExpiresSoon
	FinalityAttested   = wire.FinalityAttested
	FinalityRoot       = wire.FinalityRoot
	FinalityCommitted  = wire.FinalityCommitted
	FinalityRefused    = wire.FinalityRefused
	FirstGeneration    = wire.FirstGeneration
	GateAction         = wire.GateAction
	GateBudget         = wire.GateBudget
	GateClaims         = wire.GateClaims
	GateFATE           = wire.GateFATE
	GateGini           = wire.GateGini
	GateLicense        = wire.GateLicense
	GateMarket         = wire.GateMarket
	GateProof          = wire.GateProof
	GateStep           = wire.GateStep
	GenerationParam    = wire.GenerationParam
	HeaderApplied      = wire.HeaderApplied
	HeaderGeneration   = wire.HeaderGeneration
	HeaderRequestID    = wire.HeaderRequestID
	MediaEvents        = wire.MediaEvents
	MediaJSON          = wire.MediaJSON
	MediaNDJSON        = wire.MediaNDJSON
	MediaProblem       = wire.MediaProblem
	OutcomeAccepted    = wire.OutcomeAccepted
	OutcomeDenied      = wire.OutcomeDenied
	PageItemsDefault   = wire.PageItemsDefault
	PageItemsMax       = wire.PageItemsMax
	ProofBytesMax      = wire.ProofBytesMax
	KeyTokenBytesMax   = wire.KeyTokenBytesMax
	KeyTokenLongest    = wire.KeyTokenLongest
	ReasonWithheld     = wire.ReasonWithheld
	RoleMember         = wire.RoleMember
	RoleVoter          = wire.RoleVoter
	SuffrageAwaited    = wire.SuffrageAwaited
	TwinNode           = wire.TwinNode
	TwinRegion         = wire.TwinRegion
	WaitMax            = wire.WaitMax
)

// ErrNotFound indicates something that the region does not know.
var ErrNotFound = wire.ErrNotFound

// ErrPruned indicates something that was recorded, and that the node has deleted since. The [*Problem] has the first
// entry that it keeps.
var ErrPruned = wire.ErrPruned

// CallDecisions is [wire.CallDecisions].
func CallDecisions() []string { return wire.CallDecisions() }

// Gates is [wire.Gates].
func Gates() []Gate { return wire.Gates() }

// GateOf is [wire.GateOf].
func GateOf(r *Receipt) Gate { return wire.GateOf(r) }

// KeyToken is [wire.KeyToken].
func KeyToken(key pci.Signer, origin string, expires time.Time) (string, error) {
	return wire.KeyToken(key, origin, expires)
}
