package main

import (
	"errors"
	"os"
	"testing"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/cmd/bizra/internal/service"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/sdk/go/connect"
)

// Package settings reads the profile's file itself, so this test fails if the two disagree about its format.
func TestCheckTeamSigned_DetectsChangedRegionChoice(t *testing.T) {
	const address = "/ip4/127.0.0.1/tcp/4420/p2p/12D3KooWSGMiMRAHZ9gzhUrLy3zMUkorUDDxAuJXBtXn8iThaUKp"
	fed := fsmtest.New(2, 1)
	for name, c := range map[string]struct {
		change func(*service.Team)
		signed bool
	}{
		"region":     {func(team *service.Team) { team.Region = "b" }, false},
		"document":   {func(team *service.Team) { team.Document = fed.Next(fsmtest.Stricter).Document }, false},
		"invitation": {func(team *service.Team) { team.InvitationID = "another" }, false},
		"own name":   {func(team *service.Team) { team.OwnName = "eve" }, false},
		"addresses":  {func(team *service.Team) { team.Addresses = []string{address} }, true},
		"approver":   {func(team *service.Team) { team.Approver = "offered" }, true},
	} {
		t.Run(name, func(t *testing.T) {
			dir := newSignedTeamDir(t, &service.Team{
				Profile: connect.Profile{Region: "a", Document: fed.Document, InvitationID: "first"},
				OwnName: "ada",
			})

			team, err := service.ReadTeam(dir)
			if err != nil {
				t.Fatal(err)
			}
			c.change(team)
			if err := team.Save(dir); err != nil {
				t.Fatal(err)
			}

			if err := service.CheckTeamSigned(dir); (err == nil) != c.signed {
				t.Errorf("after the change: got %v, want the signature to hold: %t", err, c.signed)
			}
		})
	}
}

// newSignedTeamDir returns the directory of a user who has signed the choice of a team.
func newSignedTeamDir(t *testing.T, team *service.Team) homedir.Dir {
	t.Helper()
	t.Setenv("HOME", t.TempDir())
	dir := homedir.Dir(t.TempDir())
	home, err := settings.Open(string(dir))
	if err != nil {
		t.Fatal(err)
	}

	err = errors.Join(
		os.WriteFile(home.ApproverPath(), []byte("encrypted"), 0o600),
		team.Save(dir),
		home.Reload(),
		home.Sign(fsmtest.Key("approver"), nil, settings.SettingTeam),
		service.CheckTeamSigned(dir),
	)
	if err != nil {
		t.Fatal(err)
	}
	return dir
}
