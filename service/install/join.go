package install

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/node/discover"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/service"
	"github.com/bizra/bizra/service/autostart"
	"github.com/bizra/bizra/service/settings"
	"github.com/bizra/bizra/service/team"
	"github.com/bizra/bizra/service/userdir"
)

// unknownRegion replaces the name of a team whose file is damaged.
const unknownRegion = "unknown"

const (
	closeTimeout     = 30 * time.Second
	lastFlushTimeout = 5 * time.Second // before the user is asked about waiting records
)

// JoinOptions are the choices for [Join].
type JoinOptions struct {
	Address string    // multiaddr of a node; "" stays in the region that the user has joined
	Name    string    // new name of this machine; "" keeps the old one
	Pin     *[32]byte // required digest of the federation document
}

// Join sends new records to the region of a team. It returns nil if the user does not agree.
func Join(ctx context.Context, cfg Config, o JoinOptions) (*Membership, error) {
	now, err := team.Read(cfg.Dir)
	if err != nil {
		return nil, err
	}

	h, err := cfg.open(ctx)
	if err != nil {
		return nil, err
	}

	config := h.governor.Config
	config.Name = cmp.Or(o.Name, config.Name)
	if err := config.Validate(); err != nil {
		return nil, usage.Mark(err)
	}

	switch {
	case o.Address == "" && now == nil:
		return nil, usage.Errorf("name a node of the region by its multiaddr, " +
			"such as /ip4/192.0.2.1/tcp/4420/p2p/12D3KooW…; an operator gets it from `bizra status`")
	case o.Address == "":
		return h.renameInTeam(ctx, now, config.Name)
	}

	return h.join(ctx, now, o.Address, config.Name, o.Pin)
}

// join sends the records to the region of the node at an address. now is the region that the user has joined, or nil.
func (h *installation) join(
	ctx context.Context, now *team.Team, address, name string, pin *[32]byte,
) (*Membership, error) {
	if _, err := p2p.ParseAddress(address); err != nil {
		return nil, usage.Mark(err)
	}

	next, err := team.Ask(ctx, address, pin, h.Version)
	if err != nil {
		return nil, err
	}

	from := userdir.LocalRegion
	if now != nil {
		from = now.KeyName()
		if from != next.KeyName() {
			return nil, fmt.Errorf("you are in region %s: run `bizra join --leave` first", now.Name())
		}

		err = h.addAddress(ctx, now, address)
		if err == nil {
			return h.renameInTeam(ctx, now, name)
		}

		// A node that is not a known voter is met as if for the first time, but only with a pin.
		if pin == nil || !errors.Is(err, discover.ErrNotVoter) {
			return nil, err
		}
	}

	voters, err := next.Meet(ctx, address, nil, h.Version)
	if err != nil {
		return nil, err
	}
	if agreed, err := h.agreesToJoin(ctx, now, next); err != nil || !agreed {
		return nil, err
	}

	renamed := name != h.governor.Config.Name
	save := func() error {
		// The machine may have been here before, and a region accepts a key under one name only.
		if renamed {
			if err := team.MakeKey(h.Dir); err != nil {
				return err
			}
		}
		return errors.Join(team.SaveVoters(h.Dir, voters), next.Save(h.Dir))
	}

	unsent, err := h.move(ctx, from, next.KeyName(), name, save)
	if err != nil {
		return nil, err
	}

	h.noteUnsent(unsent, next.Name())
	if now == nil {
		h.User.Note("Earlier memories and proofs stay in this machine's own ledger, " +
			"which only `bizra join --leave` opens again.")
	}
	return h.membership(ctx, next)
}

// agreesToJoin asks the user about the records that wait for the region now, if any, and about the rules of next.
func (h *installation) agreesToJoin(ctx context.Context, now, next *team.Team) (bool, error) {
	if now != nil {
		agreed, err := h.agreesToDivert(ctx, "the former region "+now.Name(), "the ledger at that address")
		if err != nil || !agreed {
			return false, err
		}
	}

	rules, err := h.governor.Policy()
	if err != nil {
		return false, err
	}
	return h.User.AgreeToJoin("region "+next.Name(), rules.Rules, next.Parsed.Constitution.Rules)
}

// renameInTeam gives this machine another name in the region that it has joined. A region accepts a key
// under one name only, so this machine and its agents also get new keys.
func (h *installation) renameInTeam(ctx context.Context, t *team.Team, name string) (*Membership, error) {
	if name != h.governor.Config.Name {
		makeKey := func() error { return team.MakeKey(h.Dir) }
		if _, err := h.move(ctx, t.KeyName(), t.KeyName(), name, makeKey); err != nil {
			return nil, err
		}
	}
	return h.membership(ctx, t)
}

func (h Config) noteUnsent(unsent int, region string) {
	if unsent > 0 {
		h.User.Note("%d records could not be submitted before. They go to region %s.", unsent, region)
	}
}

// addAddress stores another address of the region that the user has joined. The keys and the waiting records stay.
func (h *installation) addAddress(ctx context.Context, now *team.Team, address string) error {
	state, err := now.Meet(ctx, address, team.KnownVoters(h.Dir), h.Version)
	if errors.Is(err, discover.ErrNotVoter) {
		return fmt.Errorf("%w\nName a voter. If this is one, "+
			"the operators that this machine knows did not choose it, "+
			"and it may have another ledger of the same name. "+
			"To use it anyway, ask an operator for the digest that `bizra federation show` prints, "+
			"and add --pin DIGEST", err)
	}
	if err != nil {
		return err
	}

	now.Prefer(address)
	if err := h.manager.Stop(ctx); err != nil {
		return err
	}
	return errors.Join(now.Save(h.Dir), team.SaveVoters(h.Dir, state), h.start(ctx, false))
}

// agreesToDivert asks the user before records that wait for a team go to another ledger. It does not ask if the region
// refuses this machine, because it would never take them.
func (h *installation) agreesToDivert(ctx context.Context, from, to string) (bool, error) {
	if _, err := h.client.Status(ctx); team.IsMachineUnknown(err) {
		return true, nil
	}

	ctx, cancel := within(ctx, lastFlushTimeout)
	defer cancel()

	_, _ = h.governor.Flush(ctx) // the status says what is left
	s, err := h.governor.Status()
	if err != nil || len(s.Unsent) == 0 {
		return err == nil, err
	}

	h.User.Note("Waiting for %s: %s. They would go to %s instead.",
		from, format.Count(len(s.Unsent), "record", "records"), to)
	h.User.Note("If the region's servers have changed, `bizra join ADDRESS` with a new address delivers them.")
	unattended := usage.Errorf("nothing changed: %s would never get these records: confirm it with --yes", from)
	return h.User.Agree("Send them to "+to+"?", unattended)
}

// Leave sends new records to this machine's own region again. It returns the number of records that the team did not
// get, and whether the user has agreed.
func Leave(ctx context.Context, cfg Config) (unsent int, left bool, err error) {
	if !cfg.Dir.Has(settings.FileTeam) {
		return 0, false, errors.New("you have not joined a region: your records are kept by this machine")
	}

	h, err := cfg.open(ctx)
	if err != nil {
		return 0, false, err
	}

	from := unknownRegion
	if now, _ := team.Read(cfg.Dir); now != nil { // leaving is the way out of a damaged file
		from = now.KeyName()
	}
	if agreed, err := h.agreesToDivert(ctx, "the team's region", "the ledger of this machine"); err != nil || !agreed {
		return 0, false, err
	}

	unsent, err = h.move(ctx, from, userdir.LocalRegion, "", func() error {
		return os.Remove(h.Dir.Path(settings.FileTeam))
	})
	if err != nil {
		return 0, false, err
	}

	h.noteUnsent(unsent, userdir.LocalRegion)
	return unsent, true, nil
}

// move stops the service, moves the records to another region, and starts the service again. change sets the new
// region. name is the new name of this machine; "" keeps the old one.
func (h *installation) move(ctx context.Context, from, to, name string, change func() error) (unsent int, err error) {
	key, err := h.settingsKey(h.governor)
	if err != nil {
		return 0, err
	}
	if err := h.manager.Stop(ctx); err != nil {
		return 0, err
	}

	unsent, err = h.moveRecords(ctx, from, to, name, change)
	if err == nil {
		err = h.signTeam(key)
	}
	// The service starts even after an error. Otherwise the records would never be submitted.
	return unsent, errors.Join(err, h.start(ctx, false))
}

// moveRecords is move without stopping and starting the service, which must not run.
func (h *installation) moveRecords(
	ctx context.Context, from, to, name string, change func() error,
) (unsent int, err error) {
	release, err := autostart.Lock(h.Dir.Path(userdir.ServiceLock))
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, release()) }()

	move := func() (err error) {
		ctx, cancel := context.WithTimeout(ctx, closeTimeout)
		defer cancel()
		unsent, err = h.governor.Move(ctx, from, to, func(c *settings.Config) { c.Name = cmp.Or(name, c.Name) })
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
