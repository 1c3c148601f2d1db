package install

import (
	"context"
	"errors"
	"os/exec"
	"slices"
	"time"

	"github.com/bizra/bizra/agent/approval"
	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/hook/agentcli"
	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/cmd/bizra/internal/service"
	"github.com/bizra/bizra/cmd/bizra/internal/service/calllog"
	"github.com/bizra/bizra/cmd/bizra/internal/service/servicedir"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sdk/wire/describe"
)

const (
	callsShown   = 3
	callsTimeout = 30 * time.Second
)

// Status describes a user's service and hooks.
type Status struct {
	Home           string   `json:"home"`
	PID            int      `json:"pid"`         // id of the service's process; 0 if it does not run
	Stopped        bool     `json:"stopped"`     // by `bizra down`
	HookBroken     string   `json:"hook_broken"` // program of the hook that is missing or not executable
	DiskFull       bool     `json:"disk_full,omitempty"`
	Restarts       string   `json:"restarts"`
	LogCommand     string   `json:"log"`                 // command that shows the service's log
	HookOnly       bool     `json:"hook_only,omitempty"` // the service was never installed
	Guarded        []string `json:"guarded"`
	Unguarded      []string `json:"unguarded"`                 // CLIs without the hook
	SettingsErrors []string `json:"settings_errors,omitempty"` // why settings cannot have the hook
	// HooksDisabled lists the CLIs with a setting that can turn hooks off in the current directory.
	HooksDisabled  []string          `json:"hooks_disabled,omitempty"`
	Mode           string            `json:"mode"`
	Protected      bool              `json:"protected"`          // settings need the approver's signature
	Unsigned       []settings.Change `json:"unsigned,omitempty"` // changes without it, which have no effect
	Unproven       string            `json:"unproven,omitempty"` // see [settings.Policy.Unproven]
	Receiver       string            `json:"receiver,omitempty"` // URL to which calls are exported
	Region         string            `json:"region"`
	Federation     string            `json:"federation"`
	Joined         bool              `json:"joined"`                        // the region is a team's
	PolicyOutdated bool              `json:"policy_outdated,omitempty"`     // see [wire.DocumentStatus]
	Entries        int64             `json:"entries"`                       // in the region's ledger
	Problem        string            `json:"problem,omitempty"`             // why the region did not respond
	Damage         string            `json:"damage,omitempty"`              // of the local region, with its repair
	Closed         bool              `json:"closed,omitempty"`              // the local region awaits reopening
	EmbeddingsDown bool              `json:"keyword_search_only,omitempty"` // the region's embedding endpoint fails
	Unsent         int               `json:"unsent"`
	OldestUnsent   *outbox.Unsent    `json:"oldest_unsent,omitempty"`
	// Refused counts the records that the region did not take in full.
	Refused int `json:"refused"`
	// DamagedFiles are the damaged stores that `bizra up` has set aside. They have commands and arguments.
	DamagedFiles []string `json:"damaged_files,omitempty"`
	// ErasureFailure says why this machine could not apply the region's erasures.
	ErasureFailure string `json:"erasure_failure,omitempty"`
	// OpenBreakers has the ids of the agents whose circuit breaker is open.
	OpenBreakers []string `json:"open_breakers,omitempty"`
	// Denied says why all calls of an agent are denied, by agent_id.
	Denied           map[string]string `json:"denied,omitempty"`
	PendingApprovals int               `json:"waiting"` // calls that wait for an approval
	// NoApproval says why the user's approver key does not count in the team's region, and what to do.
	NoApproval string      `json:"approvals_disabled,omitempty"`
	Calls      []wire.Call `json:"calls"` // the latest

	// Disk and Keeps describe the ledger of this machine. They are empty with a team.
	Disk      *wire.DiskStatus `json:"disk,omitempty"`
	Retention string           `json:"retention,omitempty"` // empty if nothing is deleted

	MCP []*agentcli.MCPClient `json:"mcp,omitempty"` // clients that have no hook
}

// ReadStatus returns the status of a user who has run [Up].
func ReadStatus(ctx context.Context, cfg Config) (*Status, error) {
	inst, err := cfg.open(ctx)
	if err != nil {
		return nil, err
	}

	status := &Status{
		Home:       string(inst.Dir),
		LogCommand: inst.manager.Log(),
		PID:        inst.Dir.ServicePID(),
		DiskFull:   inst.Dir.IsDiskFull(),
		HookOnly:   !servicedir.HasRegion(inst.Dir),
		Region:     homedir.LocalRegion,
		Guarded:    []string{},
		Unguarded:  []string{},
	}

	status.Stopped = status.PID == 0 && inst.Dir.Has(homedir.Stopped)
	for _, name := range []string{"bizra-guard", "bizra-hook"} {
		if _, err := exec.LookPath(inst.Dir.Path(homedir.Programs, name)); err != nil && !status.Stopped {
			status.HookBroken = inst.Dir.Path(homedir.Programs, name)
		}
	}

	if err := inst.findDamage(); err != nil {
		status.Damage = err.Error()
	}

	status.Restarts, _ = inst.manager.Restarts(ctx)
	if status.DamagedFiles, err = store.DamagedFiles(status.Home); err != nil {
		return nil, err
	}

	clis, err := inst.findGoverned(ctx)
	if err != nil {
		return nil, err
	}

	for _, c := range clis {
		switch {
		case c.fault != nil:
			status.SettingsErrors = append(status.SettingsErrors, c.fault.Error())
			fallthrough
		case !c.install.IsEmpty():
			status.Unguarded = append(status.Unguarded, c.Title)
		case c.off != "":
			status.HooksDisabled = append(status.HooksDisabled, c.Title+" in this directory: "+c.off)
		default:
			status.Guarded = append(status.Guarded, c.Title)
		}
	}

	if status.MCP, err = inst.findMCPClients(); err != nil {
		return nil, err
	}

	joined, err := service.ReadTeam(inst.Dir)
	if err != nil {
		return nil, err
	}
	if joined != nil && service.CheckTeamSigned(inst.Dir) == nil {
		status.Joined = true
		status.Region = joined.Region
		status.Federation = joined.Document.Name
	}

	if status.PID != 0 {
		status.readLedgerSize(ctx, inst.client)
	}
	if status.PID != 0 && status.Problem == "" {
		if status.NoApproval, err = inst.explainUnusableApprover(ctx, joined); err != nil {
			return nil, err
		}
	}

	err = status.readRecords(ctx, inst.home)
	return status, err
}

// readLedgerSize reads the size of the ledger from the node.
func (s *Status) readLedgerSize(ctx context.Context, c *client.Client) {
	n, err := c.Status(ctx)
	switch {
	case err != nil && s.DiskFull && !s.Joined:
		s.Problem = "it will reopen once disk space is available"
	case err != nil:
		s.Problem = problemOf(err)
	case !n.Ready:
		s.Problem = n.Reason
	default:
		s.Federation = n.Federation
		s.Entries = n.Ledger.Size
		s.PolicyOutdated = n.Document.PolicyOutdated
		s.EmbeddingsDown = n.KeywordSearchOnly
	}

	if err != nil || s.Joined {
		return
	}
	s.Disk = n.Disk
	s.Closed = isClosed(n)
	if n.Retention.KeepDays > 0 {
		s.Retention = describe.Retention(n)
	}
}

// isClosed reports whether a region serves only operators after a recovery.
func isClosed(s *wire.Status) bool { return s.Recovery != nil && s.Recovery.OperatorsOnly }

// problemOf returns the node's own words for an error, if it has responded.
func problemOf(err error) string {
	if p, ok := errors.AsType[*wire.Problem](err); ok {
		return p.Detail
	}
	return err.Error()
}

// readRecords adds what the home has: its mode, the unsent records, the waiting calls, and the latest calls.
func (s *Status) readRecords(ctx context.Context, home *homedir.Home) error {
	of, err := home.Status()
	if err != nil {
		return err
	}

	s.Mode = of.Mode
	s.Unsent = len(of.Unsent)
	s.Refused = of.Rejected
	s.Denied = of.Denied
	s.OpenBreakers = home.Outbox().OpenBreakers(ctx)
	_ = home.Store.View(func(tx *store.Tx) { s.ErasureFailure = tx.Erasures().Failure }) // it was just read
	s.Protected = of.Protected
	s.Unsigned = of.Unsigned
	s.Unproven = of.Unproven

	to, err := calllog.ReadReceiver(home)
	s.Receiver = to.URL
	if err != nil {
		s.SettingsErrors = append(s.SettingsErrors, err.Error())
	}
	if s.Unsent > 0 {
		s.OldestUnsent = &of.Unsent[0]
	}

	s.PendingApprovals = approval.NewManager(home).CountPending(ctx)

	if s.PID != 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, callsTimeout)
		defer cancel()
	}

	calls, err := (&calllog.Log{Home: home}).List(ctx, wire.CallQuery{Limit: callsShown})
	// The status of a service that hangs matters more than its calls.
	if errors.Is(err, calllog.ErrNoResponse) {
		return nil
	}
	if err == nil {
		s.Calls = calls.Calls
		slices.Reverse(s.Calls)
	}
	return err
}
