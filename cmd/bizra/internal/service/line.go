package service

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/userdir"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/connect"
)

// InvitationID returns the [Team.Invitation] for a line.
func InvitationID(line *connect.Invitation) string { return fmt.Sprintf("%.8x", line.Key().Public()) }

// PreviewTeam returns the team to which a line leads, with the document that it names. It does not use the line.
func PreviewTeam(ctx context.Context, line *connect.Invitation, version string) (*Team, error) {
	host, err := connect.NewHost(nil, version)
	if err != nil {
		return nil, err
	}
	defer host.Close()

	finder, err := connect.Meet(ctx, host, line)
	if err != nil {
		return nil, fmt.Errorf("nothing changed: %w", err)
	}

	document := finder.Pinned()
	return &Team{
		Version:    fileVersion,
		Addresses:  line.Addresses,
		Region:     line.Region,
		Document:   document.Canonical(),
		Invitation: InvitationID(line),
		Parsed:     document,
	}, nil
}

// Redeem uses the team's line, with the errors of [connect.Redeem]. It stores only the key of this machine, with which
// the same line works again. After a refusal, it leaves no new file.
func (t *Team) Redeem(
	ctx context.Context, dir userdir.Dir, line *connect.Invitation, version string,
) (*connect.Enrollment, error) {
	keyFile := settings.TeamKeyFile(t.Invitation)
	hadKey := dir.Has(keyFile)
	key, err := t.key(dir)
	if err != nil {
		return nil, err
	}

	host, err := connect.NewHost(key, version)
	if err != nil {
		return nil, err
	}
	defer host.Close()

	admission, err := connect.Redeem(ctx, host, line, grant.Invitee{Key: key})
	if err == nil || errors.Is(err, connect.ErrUndecided) {
		return admission, err
	}

	if !hadKey {
		err = errors.Join(err, os.Remove(dir.Path(keyFile)))
	}
	return nil, fmt.Errorf("nothing changed: %w", err)
}
