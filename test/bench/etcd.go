package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdmain"
	"go.uber.org/zap"
)

const (
	membersCount = 3
	putBytes     = 512
)

// memberCommand is this program's first argument if it runs as a member of etcd. etcd's own flags follow.
const memberCommand = "etcd"

// beMember runs etcd like its own program. The first argument is the program's name.
func beMember(args []string) error {
	etcdmain.Main(append([]string{memberCommand}, args...))
	return errors.New("etcd has ended")
}

// etcd is a cluster of processes.
type etcd struct {
	servers
	conns  []*clientv3.Client // to the target
	urls   []string           // of all members, for clients
	setup  setup
	target string // URL of the member that clients use
	value  string
}

// startEtcd creates a cluster in a folder and waits until it has a leader.
func startEtcd(ctx context.Context, opts options, kind setup, dir string) (_ *etcd, err error) {
	started := &etcd{setup: kind, value: string(bytes.Repeat([]byte{'v'}, putBytes))}
	defer func() {
		if err != nil {
			started.close()
		}
	}()

	urls, err := freeAddresses(2 * membersCount)
	if err != nil {
		return nil, err
	}

	for i := range urls {
		scheme := "http://"
		if kind == setupFollower && i < membersCount {
			scheme = "https://"
		}
		urls[i] = scheme + urls[i]
	}

	clients := urls[:membersCount]
	peers := urls[membersCount:]
	var cluster []string
	for i := range membersCount {
		cluster = append(cluster, fmt.Sprintf("m%d=%s", i+1, peers[i]))
	}

	for i := range membersCount {
		name := fmt.Sprintf("m%d", i+1)
		home := filepath.Join(dir, name)
		command := []string{
			memberCommand, "--name", name, "--data-dir", home, "--log-level", "warn",
			"--listen-client-urls", clients[i], "--advertise-client-urls", clients[i],
			"--listen-peer-urls", peers[i], "--initial-advertise-peer-urls", peers[i],
			"--initial-cluster", strings.Join(cluster, ","), "--initial-cluster-token", "bench",
		}
		if kind == setupFollower {
			command = append(command, "--cert-file", opts.certificate, "--key-file", opts.certificate)
		}

		m, err := start(ctx, home+".log", command...)
		if err != nil {
			return nil, err
		}
		started.servers = append(started.servers, m)
	}

	started.urls = clients
	err = started.connect(ctx)
	return started, err
}

func (e *etcd) connect(ctx context.Context) error {
	err := await(ctx, "etcd to have a leader", func(ctx context.Context) error {
		for _, u := range e.urls {
			c, err := clientv3.New(clientv3.Config{
				Endpoints:   []string{u},
				DialTimeout: time.Second,
				Logger:      zap.NewNop(),
			})
			if err != nil {
				return err
			}
			status, err := statusOf(ctx, c, u)
			if err := errors.Join(err, c.Close()); err != nil {
				return err
			}

			follows := status.Leader != status.Header.MemberId
			if status.Leader != 0 && follows == (e.setup == setupFollower) {
				e.target = u
				return nil
			}
		}
		return errors.New("no member leads")
	})
	if err != nil {
		return err
	}
	for range clientsMax {
		c, err := clientv3.New(clientv3.Config{
			Endpoints:   []string{e.target},
			DialTimeout: patience,
			Logger:      zap.NewNop(),
		})
		if err != nil {
			return fmt.Errorf("connect to etcd: %w", err)
		}
		e.conns = append(e.conns, c)
	}
	return nil
}

func statusOf(ctx context.Context, c *clientv3.Client, url string) (*clientv3.StatusResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	return c.Status(ctx, url)
}

// ask puts values under new keys. If a request has several values, it is a transaction.
func (e *etcd) ask(_ context.Context, l load, round int) (ask, error) {
	return func(ctx context.Context, client, n int) error {
		c := e.conns[client%l.sdks()]
		if l.PerRequest == 1 {
			_, err := c.Put(ctx, fmt.Sprintf("%d/%d%t/%d", round, l.Clients, l.OwnSDKs, n), e.value)
			return err
		}

		puts := make([]clientv3.Op, l.PerRequest)
		for i := range puts {
			puts[i] = clientv3.OpPut(fmt.Sprintf("%d/%d/%d/%d", round, l.Clients, n, i), e.value)
		}

		_, err := c.Txn(ctx).Then(puts...).Commit()
		return err
	}, nil
}

// settle waits until every member has applied all entries of the leader.
func (e *etcd) settle(ctx context.Context) error {
	return await(ctx, "etcd's members to have the same entries", func(ctx context.Context) error {
		var applied uint64
		for i, url := range e.urls {
			s, err := statusOf(ctx, e.conns[0], url)
			if err != nil {
				return err
			}
			if i > 0 && s.RaftAppliedIndex != applied {
				return fmt.Errorf("one has applied %d, another %d", s.RaftAppliedIndex, applied)
			}
			applied = s.RaftAppliedIndex
		}

		return nil
	})
}

func (e *etcd) close() {
	for _, c := range e.conns {
		_ = c.Close() // no requests are pending
	}
	e.end()
}
