package team

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/bizra/bizra/node/enroll"
	"github.com/bizra/bizra/node/invitation"
	"github.com/bizra/bizra/node/login"
	"github.com/bizra/bizra/service/settings"
	"github.com/bizra/bizra/service/userdir"
)

// InvitationID returns the [Team.Invitation] for a line.
func InvitationID(line *invitation.Line) string { return fmt.Sprintf("%.8x", line.Key().Public()) }

// Behind returns the team to which a line leads, with the document that it names. It does not use the line.
func Behind(ctx context.Context, line *invitation.Line, version string) (*Team, error) {
	host, err := login.NewHost(nil, version)
	if err != nil {
		return nil, err
	}
	defer host.Close()

	finder, err := enroll.Meet(ctx, host, line)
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

// Redeem uses the team's line, with the errors of [enroll.Redeem]. It stores only the key of this machine, with which
// the same line works again. After a refusal, it leaves no new file.
func (t *Team) Redeem(
	ctx context.Context, dir userdir.Dir, line *invitation.Line, version string,
) (*enroll.Admission, error) {
	keyFile := settings.TeamKeyFile(t.Invitation)
	hadKey := dir.Has(keyFile)
	key, err := t.key(dir)
	if err != nil {
		return nil, err
	}

	host, err := login.NewHost(key, version)
	if err != nil {
		return nil, err
	}
	defer host.Close()

	admission, err := enroll.Redeem(ctx, host, line, enroll.Newcomer{Key: key})
	if err == nil || errors.Is(err, enroll.ErrUndecided) {
		return admission, err
	}

	if !hadKey {
		err = errors.Join(err, os.Remove(dir.Path(keyFile)))
	}
	return nil, fmt.Errorf("nothing changed: %w", err)
}
