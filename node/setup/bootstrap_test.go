package setup

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/host"

	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/sdk/go/connect/login"
	"github.com/bizra/bizra/test/kit/check"
)

func TestBootstrap_FirstLoginCreatesClosedFederation(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		first, owner := w.newMachine("acme/eu", nil).start(), w.newAdmin()
		code := first.awaitLoginCode()
		if info, err := os.Stat(filepath.Join(first.Dir, datadir.FileFirstLogin)); err != nil || info.Mode() != 0o600 {
			t.Errorf("the file with the login code: %v, %v, want a private file", info, err)
		}

		w.must(owner.login(code))
		w.must(owner.login(code))
		owner.connectAsOperator()

		own, doc := owner.currentLogin()
		recovery, err := pci.LoadKey(RecoveryKeyFile(own))
		w.must(err)
		if doc.Constitution.Limits.OpenRegistration || !doc.Regions[0].IsRecoveryKey(recovery.Public()) {
			t.Errorf("the federation is open, or has another recovery key: %+v", doc.Regions)
		}

		first.stop()
		_, err = AwaitBootstrap(t.Context(), first.BootstrapConfig)
		w.must(err)
		for _, name := range []string{datadir.FileBootstrapProgress, datadir.FileFirstLogin, datadir.FileBootstrap} {
			if exists(filepath.Join(first.Dir, name)) {
				t.Errorf("after a restart the data directory has %s, with which it could begin again", name)
			}
		}

		first.Name.Region = "us"
		_, err = AwaitBootstrap(t.Context(), first.BootstrapConfig)
		w.wantError("--init with another name", err, "contains a node of acme/eu")
		w.wantError("a second acme", owner.login(w.newMachine("acme/us", nil).start().awaitLoginCode()), "bizra invite region")
	})
}

func TestBootstrap_LoginCodeExpiresAfterOneHour(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		first, owner := w.newMachine("acme/eu", nil).start(), w.newAdmin()
		old := first.awaitLoginCode()

		<-time.After(59 * time.Minute)
		first.stop()
		if again := first.start().awaitLoginCode(); again.String() != old.String() {
			t.Error("a restart within the hour has changed the login code")
		}

		first.awaitLoginCode()
		w.wantError("a login after an hour", owner.login(old), "has expired")
		owner.wantNoLogin()

		fresh, err := connect.ReadInvitation(filepath.Join(first.Dir, datadir.FileFirstLogin))
		w.must(err)
		w.must(owner.login(fresh))
	})
}

func TestBootstrap_ResumesAfterEachFailedWrite(t *testing.T) {
	for _, file := range []string{
		datadir.FileBootstrapProgress, datadir.FileLogKey, datadir.FileCosignKey, datadir.FileDocument, datadir.FileBootstrap, datadir.FileNode,
	} {
		t.Run(file, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				first, owner := w.newMachine("acme/eu", nil).start(), w.newAdmin()
				code := first.awaitLoginCode()

				// A directory in the place of its temporary file makes the write fail.
				temporary := filepath.Join(first.Dir, file+".new")
				w.must(os.MkdirAll(filepath.Join(temporary, "obstacle"), 0o700))
				w.wantError("the login", owner.login(code), "did not finish setup")
				first.stop()
				_, err := datadir.Open(first.Dir)
				check.ErrorIs(t, err, datadir.ErrNotDataDir)

				// A crash would leave half a file. The login code expires meanwhile.
				w.must(errors.Join(os.RemoveAll(temporary), os.WriteFile(temporary, []byte("half"), 0o600)))
				<-time.After(2 * lineLifetime)
				first.start()
				if file == datadir.FileBootstrapProgress {
					code = first.awaitLoginCode()
				}

				w.must(owner.login(code))
				owner.connectAsOperator()
			})
		})
	}
}

func TestBootstrap_WipedServerReusesNoKeys(t *testing.T) {
	for name, kept := range map[string][]string{"nothing is left": nil, "its node key is left": {datadir.FileNodeKey}} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				first, owner, other := w.newMachine("acme/eu", nil).start(), w.newAdmin(), w.newAdmin()
				w.must(owner.login(first.awaitLoginCode()))
				first.wipe(kept...)

				code := first.start().awaitLoginCode()
				w.wantError("the owner's login", owner.login(code), "bizra invite voter --replace eu-1")
				w.must(other.login(code))

				_, before := owner.currentLogin()
				_, after := other.currentLogin()
				was := before.Regions[0]
				for _, key := range append(was.Keys(), was.Voters[0].NodeKey) {
					if strings.Contains(string(after.Canonical()), key.String()) {
						t.Errorf("the second federation has the key %v of the first", key)
					}
				}
			})
		})
	}
}

func TestBootstrap_RejectsPartlyWipedDataDir(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		first := w.newMachine("acme/eu", nil).start()
		w.must(w.newAdmin().login(first.awaitLoginCode()))
		first.wipe(datadir.FileNodeKey, datadir.FileLogKey, datadir.FileCosignKey, datadir.FileDocument)
		check.ErrorIs(t, receive(w, "the end of the server", first.start().result), datadir.ErrNotDataDir)
	})
}

func TestBootstrap_LoginCodeWorksOnlyOnce(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		code := w.newMachine("acme/eu", nil).start().awaitLoginCode()
		racers := map[*admin]job{}
		for range 4 {
			racer := w.newAdmin()
			racers[racer] = racer.startLogin(code)
		}

		winners := 0
		for racer, login := range racers {
			if err := receive(w, "a login", login.result); err == nil {
				winners++
			} else {
				w.wantError("a login that lost", err, "this login code has already been used")
				racer.wantNoLogin()
			}
		}
		if winners != 1 {
			t.Errorf("%d logins have bootstrapped the region, want 1", winners)
		}

		late := w.newAdmin()
		w.wantError("a late login", late.login(code), "this login code has already been used")
		late.wantNoLogin()
	})
}

func TestBootstrap_InvalidRequestsDoNotConsumeLoginCode(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		code, key := w.newMachine("acme/eu", nil).start().awaitLoginCode(), newTestKey()
		server, err := p2p.ParseAddress(code.Addresses[0])
		caller := w.newHost(key)
		w.must(errors.Join(err, p2p.Connect(t.Context(), caller, server)))
		call := func(req *request) error {
			return p2p.Call(t.Context(), caller, server.ID, p2p.ProtocolBootstrap, req, &response{})
		}

		for name, spoil := range map[string]func(*request){
			"another secret":  func(r *request) { r.Secret[0]++ },
			"another's login": func(r *request) { r.Consents[grant.LoginKey] = grant.Consent{Key: federation.Key{1}} },
			"a key twice":     func(r *request) { r.Consents[grant.RecoveryKey] = r.Consents[grant.OperatorKey] },
			"a log key":       func(r *request) { r.Consents[grant.LogKey] = grant.Consent{Key: federation.Key{1}} },
			"no rules":        func(r *request) { r.Constitution = nil },
			"too many bytes":  func(r *request) { *r = request{Secret: r.Secret, Constitution: make([]byte, requestBytesMax)} },
		} {
			req := validRequest(t, key.Public())
			req.Secret = code.Secret
			spoil(&req)
			if call(&req) == nil {
				t.Errorf("a request with %s got a response, want an error", name)
			}
		}

		served := 0
		for range 4 * requestsMax {
			if _, ok := errors.AsType[*p2p.RemoteError](call(&request{})); ok {
				served++
			}
		}
		if served < requestsMax/2 || served > 2*requestsMax {
			t.Errorf("the server has responded to %d guesses at once, want about %d", served, requestsMax)
		}

		<-time.After(time.Second)
		w.must(w.newAdmin().login(code))
	})
}

// FuzzRequest: no request without the secret gets a response.
func FuzzRequest(f *testing.F) {
	valid := validRequest(f, federation.Key{1})
	seed, _ := p2p.Marshal(&valid)
	f.Add(seed)
	f.Fuzz(func(t *testing.T, data []byte) {
		var req request
		if p2p.Unmarshal(data, &req) != nil {
			return
		}

		srv := &server{record: bootstrapRecord{Secret: newSeed(), Expires: time.Now().Add(time.Hour)}}
		if _, err := srv.handle(t.Context(), p2p.PeerID(req.Consents[grant.LoginKey].Key), &req); err == nil {
			t.Error("a request without the secret got a response")
		}

		// With the secret, the rest of it must not cause a panic.
		keys := keyringOf(req.Consents, federation.Key{4}, federation.Key{5})
		_, _ = firstDocument("acme", req.Constitution, keys.region("eu", federation.Key{6}, nil))
	})
}

func TestBootstrap_OffersNoLoginCodeAfterFault(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		obstruct := func(name string) func(*BootstrapConfig) {
			return func(cfg *BootstrapConfig) { w.must(os.MkdirAll(filepath.Join(cfg.Dir, name), dirMode)) }
		}
		for says, change := range map[string]func(*BootstrapConfig){
			"contains other files":                 obstruct("notes"),
			datadir.FileBootstrapProgress:          obstruct(datadir.FileBootstrapProgress),
			datadir.FileBootstrapProgress + ".new": obstruct(datadir.FileBootstrapProgress + ".new"),
			datadir.FileFirstLogin:                 obstruct(datadir.FileFirstLogin + ".new"),
			"already has this name": func(cfg *BootstrapConfig) {
				cfg.Invitation = &connect.Invitation{Federation: "acme", Region: "eu"}
			},
			"port in use": func(cfg *BootstrapConfig) {
				cfg.NewHost = func(p2p.Config) (host.Host, error) { return nil, errors.New("port in use") }
			},
		} {
			server := w.newMachine("acme/eu", nil)
			change(&server.BootstrapConfig)
			w.wantError("--init", receive(w, says, server.start().result), says)
			if len(server.notices) > 0 || exists(filepath.Join(server.Dir, datadir.FileNode)) {
				t.Errorf("%s: the server has offered a code, or has become a node", says)
			}
		}
	})
}

func TestBootstrap_LoginResumesAfterEachLocalFault(t *testing.T) {
	check.E2E(t)

	inWorld(t, func(t *testing.T, w *world) {
		code, owner := w.newMachine("acme/eu", nil).start().awaitLoginCode(), w.newAdmin()
		logIn := func(change func(*Bootstrapper)) error {
			b := &Bootstrapper{Invitation: new(*code), Store: owner.store, NewHost: w.NewHost}
			b.Begin = func(req login.Request) (*login.Context, error) {
				req.OperatorKey = owner.keyFile
				return owner.store.Begin(req)
			}
			change(b)
			_, err := b.Login(t.Context())
			return err
		}
		errNoHost := errors.New("no network")
		noHost := func(b *Bootstrapper) { b.NewHost = func(p2p.Config) (host.Host, error) { return nil, errNoHost } }

		check.ErrorIs(t, logIn(func(b *Bootstrapper) { b.Invitation.Addresses = nil }), connect.ErrInvalidInvitation)
		check.ErrorIs(t, logIn(noHost), errNoHost)
		owner.wantNoLogin()

		// From here on, the keys exist, and a login continues with them.
		var own *login.Context
		errInterrupted := errors.New("interrupted")
		check.ErrorIs(t, logIn(func(b *Bootstrapper) {
			b.SaveKeys = func(c *login.Context) error { own = c; return errInterrupted }
		}), errInterrupted)
		recovery := check.Must(pci.LoadKey(RecoveryKeyFile(own)))
		check.ErrorIs(t, logIn(noHost), errNoHost)

		other := w.newMachine("acme/eu", nil).start().awaitLoginCode()
		w.wantError("another server", owner.login(other), "was started with another server")

		request := check.Must(os.ReadFile(own.Path(fileSent)))
		w.must(os.Truncate(own.Path(fileSent), 5))
		w.wantError("a damaged request", owner.login(code), fileSent)
		w.must(os.WriteFile(own.Path(fileSent), request, fileMode))

		w.must(os.Mkdir(own.Path(fileInvitation+".new"), dirMode))
		w.wantError("an unwritable file", owner.login(code), fileInvitation)
		w.must(os.Remove(own.Path(fileInvitation + ".new")))

		w.must(owner.login(code))
		if _, doc := owner.currentLogin(); !doc.Regions[0].IsRecoveryKey(recovery.Public()) {
			t.Error("the region does not have the recovery key of the first attempt")
		}
	})
}
