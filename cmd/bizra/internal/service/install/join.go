package install

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/multiformats/go-multiaddr"

	"github.com/bizra/bizra/agent/approval"
	"github.com/bizra/bizra/agent/erasure"
	"github.com/bizra/bizra/agent/gateway/modelcall"
	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/cmd/bizra/internal/service"
	"github.com/bizra/bizra/internal/autostart"
	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/internal/userhome"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/p2p/discover"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/sdk/wire"
)

// unknownRegion replaces the name of a team whose file is damaged.
const unknownRegion = "unknown"

const (
	closeTimeout     = 30 * time.Second
	lastFlushTimeout = 5 * time.Second // before the user is asked about waiting records
)

// teamMove is a change of the region that gets the records.
type teamMove struct {
	from    string        // see [service.Team.KeyDirName]
	to      *service.Team // nil for the region of this machine
	name    string        // of this machine afterward; "" keeps it
	ownName string        // of this machine in its own region; "" if it has that name now
}

// planTeam finds out what [UpOptions.Team] or [UpOptions.NoTeam] would change. It writes nothing, and uses no line.
func (u *upRun) planTeam(ctx context.Context) error {
	now, readErr := service.ReadTeam(u.Dir)
	move := &teamMove{from: homedir.LocalRegion}
	if readErr != nil { // joining and leaving are the ways out of a damaged file
		move.from = unknownRegion
	} else if now != nil {
		move.from = now.KeyDirName()
		move.name = now.OwnName
		move.ownName = now.OwnName
	}

	switch {
	case u.NoTeam && move.from != homedir.LocalRegion:
		u.move = move
		return nil
	case u.Team == "":
		return nil
	case isMultiaddr(u.Team):
		return u.planByAddress(ctx, now)
	default:
		return u.planByInvitation(ctx, now, move)
	}
}

// isMultiaddr tells the address of a node from the path of a file.
func isMultiaddr(text string) bool {
	_, err := multiaddr.NewMultiaddr(text)
	return err == nil
}

func (u *upRun) planByInvitation(ctx context.Context, now *service.Team, move *teamMove) error {
	inv, err := connect.ReadInvitation(u.Team)
	if err == nil {
		err = inv.CheckRole(grant.Workstation)
	}
	if err != nil {
		return usage.Errorf("--team: %w", err)
	}

	// A script may repeat its command line, also while the region is down.
	if now != nil && now.InvitationID == inv.ID() {
		return nil
	}

	u.move = move
	move.to, err = service.PreviewTeam(ctx, inv, u.Version)
	return err
}

// planByAddress accepts a new address of the user's team. An address cannot join a team, because nothing would vouch
// for the federation document that its node sends.
func (u *upRun) planByAddress(ctx context.Context, now *service.Team) error {
	if _, err := p2p.ParseAddress(u.Team); err != nil {
		return usage.Mark(err)
	}
	if now == nil {
		return usage.Errorf("nothing changed: joining a team requires an invitation: " +
			"ask an operator to run `bizra invite workstation`, and paste the command it prints")
	}

	err := now.AddAddress(ctx, u.Team, u.Version)
	if errors.Is(err, discover.ErrNotVoter) {
		return fmt.Errorf("%w\nIt belongs to a different region, or to a different ledger with the same name. "+
			"To switch to it, get an invitation code from its operator", err)
	}
	if err != nil {
		return err
	}

	u.readdressed = now
	return nil
}

// confirmMove asks the user about the records that wait for a former team, and about rules that would end. It also
// asks for the passphrase, so that a wrong one spends no line.
func (u *upRun) confirmMove(ctx context.Context) (agreed bool, err error) {
	if u.move == nil {
		return true, nil
	}
	if !u.Dir.Has(settings.FileConfig) {
		return u.confirmRules(settings.DefaultPolicy())
	}

	if err := u.repairAndOpen(ctx); err != nil {
		return false, err
	}
	if u.move.from != homedir.LocalRegion {
		if agreed, err := u.confirmDivert(ctx, "the team's region", u.move.describeTarget()); err != nil || !agreed {
			return false, err
		}
	}

	rules, err := u.home.Policy()
	if err != nil {
		return false, err
	}
	if agreed, err := u.confirmRules(rules); err != nil || !agreed {
		return false, err
	}

	u.approver, err = u.settingsKey(u.home)
	return err == nil, err
}

func (u *upRun) confirmRules(now *settings.Policy) (bool, error) {
	if u.move.to == nil {
		return true, nil
	}
	return u.User.AgreeToJoin(u.move.describeTarget(), now.Rules, u.move.to.Document.Constitution.Rules)
}

func (m *teamMove) describeTarget() string {
	if m.to == nil {
		return "this machine's ledger"
	}
	return "region " + m.to.Title()
}

// createHomeDir creates bizra's directory, and uses the line if there is one. A refused line leaves no new directory.
func (u *upRun) createHomeDir(ctx context.Context) error {
	isNew := !u.Dir.Has()
	if err := durable.MkdirAll(string(u.Dir), homedir.DirMode); err != nil {
		return fmt.Errorf("create the bizra home directory: %w: set %s to a writable directory", err, userhome.Env)
	}
	if u.move == nil || u.move.to == nil {
		return nil
	}

	if err := u.move.to.Join(ctx, u.Dir, u.Version); err != nil {
		if isNew {
			_ = os.Remove(string(u.Dir)) // it stays if it has a key that the ledger may name
		}
		return err
	}

	u.move.name = u.move.to.Name
	return nil
}

// moveToTeam stops the service, moves the records to another region, and starts the service again.
func (u *upRun) moveToTeam(ctx context.Context) error {
	move := u.move
	keyName := homedir.LocalRegion
	save := func() error { return os.Remove(u.Dir.Path(settings.FileTeam)) }
	if move.to != nil {
		keyName = move.to.KeyDirName()
		move.to.OwnName = cmp.Or(move.ownName, u.home.Config.Name)
		save = func() error { return move.to.Save(u.Dir) }
	}

	if err := u.manager.Stop(ctx); err != nil {
		return err
	}
	unsent, err := u.moveRecords(ctx, move.from, keyName, move.name, save)
	if err == nil {
		err = u.signTeam(u.approver)
	}

	// The service starts even after an error. Otherwise the records would never be submitted.
	if err := errors.Join(err, u.start(ctx, false)); err != nil {
		return err
	}

	if unsent > 0 {
		u.User.Note("%s could not be submitted earlier and will be sent to %s.",
			format.Count(unsent, "record", "records"), move.describeTarget())
	}
	if move.from == homedir.LocalRegion && u.hadRegion {
		u.User.Note("Existing memories and proofs remain in this machine's local ledger. To access them again, " +
			"run `bizra up --no-team`.")
	}
	return nil
}

// addAddress stores another address of the region that the user has joined. The keys and the waiting records stay.
func (u *upRun) addAddress(ctx context.Context) error {
	if err := u.manager.Stop(ctx); err != nil {
		return err
	}
	return errors.Join(u.readdressed.Save(u.Dir), u.start(ctx, false))
}

// confirmDivert asks the user before records that wait for a team go to another ledger. It does not ask if the region
// refuses this machine, because it would never take them.
func (h *installation) confirmDivert(ctx context.Context, from, to string) (bool, error) {
	if _, err := h.client.Status(ctx); errors.Is(err, wire.ErrAccessEnded) {
		return true, nil
	}

	ctx, cancel := withTimeout(ctx, lastFlushTimeout)
	defer cancel()

	erasure.Enable(h.home)
	_, _ = govern.New(h.home).Flush(ctx) // the status says what is left
	s, err := h.home.Status()
	if err != nil || len(s.Unsent) == 0 {
		return err == nil, err
	}

	h.User.Note("Not yet delivered to %s: %s. They would be sent to %s instead.",
		from, format.Count(len(s.Unsent), "record", "records"), to)
	h.User.Note("If the region's servers have moved, run `bizra up --team ADDRESS` with a new address to deliver them.")
	unattended := usage.Errorf("nothing changed: %s would never receive these records: confirm with --yes", from)
	return h.User.Agree("Send them to "+to+"?", unattended)
}

// moveRecords moves the records to another region, which change sets. name is the new name of this machine; "" keeps
// the old one. The service must not run.
func (h *installation) moveRecords(
	ctx context.Context, from, to, name string, change func() error,
) (unsent int, err error) {
	release, err := autostart.Lock(h.Dir.Path(homedir.ServiceLock))
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, release()) }()

	move := func() (err error) {
		if from != to {
			approval.NewManager(h.home).WithdrawAll(ctx)
		}

		ctx, cancel := context.WithTimeout(ctx, closeTimeout)
		defer cancel()

		if from != to {
			if err := h.queueRunningCalls(ctx); err != nil {
				return err
			}
		}

		unsent, err = h.home.Move(ctx, from, to, func(c *settings.Config) { c.Name = cmp.Or(name, c.Name) })
		return err
	}
	if from == unknownRegion { // no ledger can be reached
		err = move()
	} else {
		err = service.WithLedger(ctx, service.Config{Dir: h.Dir, Version: h.Version}, move)
	}

	if err != nil {
		return unsent, err
	}
	return unsent, change()
}

// queueRunningCalls queues the calls that have no result yet. Otherwise they would be sent to the next region.
func (h *installation) queueRunningCalls(ctx context.Context) error {
	err := record.New(h.home).QueueForOldRegion(ctx)
	if err == nil {
		err = modelcall.Recover(ctx, h.home)
	}

	// A full outbox must not keep the user from leaving a region that accepts no records.
	if errors.Is(err, outbox.ErrFull) {
		return nil
	}
	return err
}
