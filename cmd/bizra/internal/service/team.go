package service

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/connect"
)

const teamAddressesMax = 8 // that the user has named

const annotationApprover = "approver"

// Team is the region that a user has joined. The user signs that choice, so that an agent cannot send the records
// elsewhere: see [CheckTeamSigned]. [ReadTeam] leaves out the profile's key, which most callers do not need.
type Team struct {
	connect.Profile

	OwnName  string // of this workstation in its own region
	Approver string // public key that the region has been offered
}

// ReadTeam returns the region that a user has joined, or nil.
func ReadTeam(dir homedir.Dir) (*Team, error) {
	profile, err := connect.LoadProfile(dir.Path(settings.FileTeam))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil //nolint:nilnil // the user has joined no region
	}
	if err != nil {
		return nil, fmt.Errorf("%w: run `bizra up --no-team` to switch back to a local region", err)
	}

	return &Team{
		Profile:  *profile,
		OwnName:  profile.Annotations[settings.AnnotationOwnName],
		Approver: profile.Annotations[annotationApprover],
	}, nil
}

// Save stores the team.
func (t *Team) Save(dir homedir.Dir) error {
	t.Annotations = map[string]string{settings.AnnotationOwnName: t.OwnName, annotationApprover: t.Approver}
	return t.Profile.Save(dir.Path(settings.FileTeam))
}

// CheckTeamSigned returns an error if the user has not signed where the records go.
func CheckTeamSigned(dir homedir.Dir) error {
	g, err := settings.Open(string(dir))
	changesTeam := func(c settings.Change) bool { return c.Setting == settings.SettingTeam }
	if err == nil && slices.ContainsFunc(g.UnsignedChanges(nil), changesTeam) {
		return fmt.Errorf("%s has unsigned changes, so records are not being submitted: revert the changes, "+
			"or sign them with `bizra hook sign`", format.Tilde(dir.Path(settings.FileTeam)))
	}
	return err
}

// Title returns the names of the region and its federation.
func (t *Team) Title() string { return t.Region + " of " + t.Document.Name }

// KeyDirName returns the name of the directory with the agents' keys for this region.
func (t *Team) KeyDirName() string { return t.Document.Name + "." + t.Region + "." + t.InvitationID }

// PreviewTeam returns the team to which an invitation leads, without redeeming the invitation. Call [Team.Join] before
// you save it.
func PreviewTeam(ctx context.Context, inv *connect.Invitation, version string) (*Team, error) {
	document, err := inv.FetchDocument(ctx, connect.Options{Version: version})
	if err != nil {
		return nil, fmt.Errorf("nothing changed: %w", err)
	}

	profile := connect.Profile{Invitation: inv, InvitationID: inv.ID(), Region: inv.Region, Document: document}
	return &Team{Profile: profile}, nil
}

// Join redeems the invitation of a [PreviewTeam], with the errors of [connect.Join]. It stores only the workstation's
// key, with which the same invitation works again. After a refusal, it leaves no new file.
func (t *Team) Join(ctx context.Context, dir homedir.Dir, version string) error {
	keyFile := settings.TeamKeyFile(t.InvitationID)
	hadKey := dir.Has(keyFile)
	key, err := t.loadOrCreateKey(dir)
	if err != nil {
		return err
	}

	// The invitation has the digest of its document, so the profile has the very document that the user has agreed to.
	profile, err := connect.Join(ctx, t.Invitation, connect.JoinOptions{Key: key, Version: version})
	if err == nil {
		t.Profile = *profile
	}
	if err == nil || errors.Is(err, connect.ErrUndecided) {
		return err
	}

	if !hadKey {
		err = errors.Join(err, os.Remove(dir.Path(keyFile)))
	}
	return fmt.Errorf("nothing changed: %w", err)
}

// AddAddress checks that the node at an address is a voter of the team's region, or leads to one, and makes the address
// the first to try. Call [Team.Save] to keep it. The trusted document stays, because the user has signed it.
func (t *Team) AddAddress(ctx context.Context, address, version string) error {
	others := slices.DeleteFunc(t.Addresses, func(known string) bool { return known == address })
	t.Addresses = append([]string{address}, others[:min(len(others), teamAddressesMax-1)]...)

	if _, err := t.Rediscover(ctx, connect.Options{Version: version}); err != nil {
		return fmt.Errorf("nothing changed: no voter of region %s is reachable at that address: %w", t.Title(), err)
	}
	return nil
}

// loadOrCreateKey returns the workstation's key in the team, and creates it if there is none.
func (t *Team) loadOrCreateKey(dir homedir.Dir) (*pci.PrivateKey, error) {
	key, err := settings.LoadOrMakeKey(dir.Path(settings.TeamKeyFile(t.InvitationID)))
	if err != nil {
		return nil, fmt.Errorf("load this machine's key: %w", err)
	}
	return key, nil
}
