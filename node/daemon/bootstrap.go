package daemon

import (
	"context"
	"errors"
	"path/filepath"

	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/setup"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/grant"
)

// bootstrapAndStart waits until the region of the option init exists, and starts its voter.
func (d *Daemon) bootstrapAndStart(ctx context.Context, cfg node.Config, program Program) error {
	name, err := setup.ParseName(d.started.init)
	if err != nil {
		return err
	}

	if cfg.DataDir == "" {
		nodes, err := program.DataDirs()
		if err != nil {
			return err
		}
		cfg.DataDir = datadir.Default(nodes)
	}

	// Once the region exists, an address only says where the other voters have moved.
	if cfg.Invitation == nil && len(cfg.Join) > 0 {
		if _, err := datadir.Open(cfg.DataDir); errors.Is(err, datadir.ErrNotDataDir) {
			return usage.Errorf("--init with --join requires an invitation code from `bizra invite region`, not " +
				"just an address")
		}
	}

	if cfg.CallIndexPath != "" {
		cfg.CallIndexPath = filepath.Join(cfg.DataDir, datadir.FileCallIndex)
	}
	if len(cfg.Listen) == 0 {
		cfg.Listen = ListenDefault(PortDefault)
	}

	cfg.Listen, err = setup.AwaitBootstrap(ctx, setup.BootstrapConfig{
		Dir:        cfg.DataDir,
		Name:       name,
		Invitation: cfg.Invitation,
		Host:       p2p.Config{Listen: cfg.Listen, Announce: cfg.Announce, Version: cfg.Version},
		NewHost:    p2p.NewHost,
		Notify:     program.OnWait,
		Log:        cfg.Log,
	})
	if err != nil {
		return err
	}

	cfg.Invitation = nil // it was for the region; its addresses remain in cfg.Join
	d.Node, err = node.Start(ctx, cfg)
	return err
}

// checkInit checks the option init.
func (o *Options) checkInit() error {
	if o.init == "" {
		return nil
	}
	if _, err := setup.ParseName(o.init); err != nil {
		return usage.Errorf("--init %w", err)
	}
	return nil
}

// invitedRoles returns the roles that an invitation in the option join may have.
func (o *Options) invitedRoles() []grant.Role {
	switch {
	case o.init != "":
		return []grant.Role{grant.Region}
	case o.partial:
		return []grant.Role{grant.ReadReplica, grant.Voter, grant.Region}
	default:
		return []grant.Role{grant.ReadReplica, grant.Voter}
	}
}
