package install

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/hook/agentcli"
	"github.com/bizra/bizra/cmd/bizra/internal/service"
	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/node/setup"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
)

// The region accepts an approval at an agent CLI's prompt only if an operator has registered the agent as attended.
// In a team, the workstation's invitation does that.

// fileSetupKey is the operator key of a region without an approver. It is deleted once the agents are registered.
const fileSetupKey = "setup.key"

// saveSetupKey stores the operator key of a new region in its data directory, unless the approver is its operator.
func saveSetupKey(created *setup.Federation, dir string) error {
	for _, key := range created.Keys {
		if created.Document.Regions[0].IsOperator(key.Public()) {
			return key.Save(filepath.Join(dir, fileSetupKey))
		}
	}
	return nil
}

// registerAgents registers the agent CLIs that can ask their user, in the region of this machine. That includes those
// that are not installed, because the operator's key may not be available later.
func (u *upRun) registerAgents(ctx context.Context) error {
	if joined, err := service.ReadTeam(u.Dir); err != nil || joined != nil {
		return err
	}
	if err := u.home.Reload(); err != nil {
		return err
	}

	region := u.home.Outbox().Connect()
	defer region.Close()

	agents, err := u.unregisteredAgents(ctx, region)
	if err != nil {
		return err
	}
	if len(agents) > 0 {
		operator, err := u.operatorKey()
		if err != nil {
			u.User.Note("Calls cannot be approved from an agent CLI prompt yet: %v.", err)
			return nil
		}
		if err := u.register(ctx, region, agents, operator); err != nil {
			return err
		}
	}
	return durable.RemoveIfExists(u.setupKeyPath())
}

// unregisteredAgents leaves out the agents about which an operator has decided, and those that have lost their keys.
func (u *upRun) unregisteredAgents(ctx context.Context, region *client.Client) (agents []operate.Agent, err error) {
	for _, cli := range agentcli.All() {
		if !cli.AsksUser() {
			continue
		}

		id := u.home.AgentID(cli.Agent)
		key, err := u.home.Key(id)
		if err != nil {
			return nil, err
		}
		agent := operate.Agent{ID: id, Type: "PAT", Owner: u.home.Config.Name, Key: key.Public(), Attended: true}

		known, err := region.Agent(ctx, id)
		isNew := errors.Is(err, wire.ErrNotFound)
		if err != nil && !isNew {
			return nil, fmt.Errorf("read the registration of %s: %w", id, err)
		}
		if isNew || (known.SelfRegistered && known.Revoked == 0 && known.PublicKey == agent.Key.String()) {
			agents = append(agents, agent)
		}
	}
	return agents, nil
}

func (u *upRun) register(
	ctx context.Context, region *client.Client, agents []operate.Agent, operator pci.Signer,
) error {
	for _, agent := range agents {
		if _, err := operate.RegisterAgent(agent).Submit(ctx, region, client.Operator(operator)); err != nil {
			return fmt.Errorf("register %s: %w: run `bizra up` again", agent.ID, err)
		}

		// The response is stored, so that a hook knows it while the service is down.
		u.home.Outbox().IsAttended(ctx, agent.ID)
	}
	return nil
}

func (u *upRun) setupKeyPath() string { return filepath.Join(u.Dir.Path(homedir.Region), fileSetupKey) }

// operatorKey returns the operator key of this machine's region. It may ask for the approver's passphrase.
func (u *upRun) operatorKey() (pci.Signer, error) {
	if key, err := pci.LoadKey(u.setupKeyPath()); err == nil {
		return key, nil
	}

	switch {
	case u.approver != nil:
		return u.approver, nil
	case u.Terminal && u.home.IsProtected():
		return u.settingsKey(u.home)
	default:
		return nil, errors.New("run `bizra up --approver` in a terminal")
	}
}
