package connect

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/test/kit/check"
)

func savedProfile(t testing.TB) (_ *Profile, path string) {
	t.Helper()
	profile := &Profile{
		Key:          fsmtest.Key("agent"),
		Invitation:   &Invitation{Secret: fsmtest.Key("invitation").Seed()},
		Document:     fsmtest.New(2, 3).Document,
		Region:       "a",
		Name:         "pods-1",
		Role:         grant.Agent,
		InvitationID: "0123456789abcdef",
		Addresses:    []string{"/ip4/127.0.0.1/tcp/4420/p2p/12D3KooWSGMiMRAHZ9gzhUrLy3zMUkorUDDxAuJXBtXn8iThaUKp"},
		Leased:       true,
		CallKey:      []byte("call key"),
		Annotations:  map[string]string{"owner": "ada"},
		voters:       []byte("{}"),
	}

	path = filepath.Join(t.TempDir(), "profile.json")
	if err := profile.Save(path); err != nil {
		t.Fatal(err)
	}
	return profile, path
}

func TestProfile_SaveOmitsKeyAndInvitation(t *testing.T) {
	want, path := savedProfile(t)
	got, err := LoadProfile(path)
	if err != nil {
		t.Fatal(err)
	}
	check.Equal(t, got.Document.Digest(), want.Document.Digest())
	check.Equal(t, string(got.knownVoters()), "{}")

	want.Key, want.Invitation, want.Document = nil, nil, got.Document
	if !reflect.DeepEqual(got, want) {
		t.Errorf("loaded %+v, want %+v", got, want)
	}
	if _, err := got.Connect(Options{}); err == nil {
		t.Error("a profile without its key has connected, want an error")
	}
}

func TestProfile_StaleSaveKeepsVoterChanges(t *testing.T) {
	profile, path := savedProfile(t)
	const (
		one   = `{"changes":[{"proofs":["AA=="]}]}`
		two   = `{"changes":[{"proofs":["AA=="]},{"proofs":["AQ=="]}]}`
		three = `{"changes":[{"proofs":["AA=="]},{"proofs":["AQ=="]},{"proofs":["Ag=="]}]}`
	)

	// All three commands began before anything was stored.
	for _, step := range []struct{ saves, want string }{{two, two}, {one, two}, {three, three}} {
		check.NoError(t, profile.newVoterSaver(nil)([]byte(step.saves)))
		if got := string(profile.knownVoters()); got != step.want {
			t.Errorf("after saving %s: got %s, want %s", step.saves, got, step.want)
		}
	}

	check.NoError(t, profile.Save(path))
	check.Equal(t, string(profile.knownVoters()), three)
}

func FuzzProfile(f *testing.F) {
	_, path := savedProfile(f)
	good, err := os.ReadFile(path)
	if err == nil {
		_, err = parseProfile(good)
	}
	if err != nil {
		f.Fatalf("the seed is refused: %v", err)
	}

	f.Add(good)
	f.Add([]byte(`{"version":2,"region":"a","document":null}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		profile, err := parseProfile(text)
		if err != nil {
			return
		}

		// A connection needs these.
		_, err = profile.seedNodes()
		check.NoError(t, err)
		if profile.Document.Name == "" {
			t.Error("the profile's federation has no name")
		}
	})
}

func TestLoadProfile_RejectsInvalidFields(t *testing.T) {
	_, path := savedProfile(t)
	valid := string(check.Must(os.ReadFile(path)))
	for want, change := range map[string][2]string{
		"unsupported version 9":  {`"version": `, `"version": 9`},
		`region "z" not found`:   {`"region": "a"`, `"region": "z"`},
		"/ip9/":                  {"/ip4/127.0.0.1/tcp/4420/", "/ip9/"},
		"must be a regular file": {"{", "{" + strings.Repeat(" ", profileBytesMax)},
	} {
		check.NoError(t, os.WriteFile(path, []byte(strings.Replace(valid, change[0], change[1], 1)), fileMode))
		if _, err := LoadProfile(path); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

// A profile without its voters could trust a removed voter.
func TestProfile_SaveWritesNothingWithoutVoters(t *testing.T) {
	profile, _ := savedProfile(t)
	profile.voters = []byte("{}")
	path := filepath.Join(t.TempDir(), "profile.json")
	check.NoError(t, os.MkdirAll(filepath.Join(votersPath(path), "child"), dirMode))

	if profile.Save(path) == nil {
		t.Error("Save succeeded, although it cannot write the voters")
	}
	_, err := LoadProfile(path)
	check.ErrorIs(t, err, fs.ErrNotExist)
}

func TestRediscover_RejectsRevokedKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		voter := startFakeVoter(t, p2p.AccessStatus{State: grant.Active})
		profile := &Profile{
			Key: voter.clientKey, Document: voter.document, Region: "a", Addresses: voter.invitation.Addresses,
		}
		_, err := profile.Rediscover(t.Context(), Options{Host: voter.clientHost})
		check.NoError(t, err)

		voter.status.Store(&p2p.AccessStatus{State: grant.Revoked, Reason: grant.ReasonRevoked})
		_, err = profile.Rediscover(t.Context(), Options{Host: voter.clientHost})
		check.ErrorIs(t, err, ErrRefused)
	})
}
