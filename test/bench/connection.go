package main

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
)

// connection is a minimal HTTP/1.1 client, for the servers that have no SDK.
type connection struct {
	conn    net.Conn
	answers *bufio.Reader
	request []byte
}

func connect(address string) (*connection, error) {
	c, err := net.DialTimeout("tcp", address, patience)
	if err != nil {
		return nil, fmt.Errorf("connect to the server: %w", err)
	}
	return &connection{conn: c, answers: bufio.NewReader(c)}, nil
}

// connections contains the connections of one round. Each round opens new ones, because servers close connections that
// are idle while other systems are measured.
type connections []*connection

// open replaces the connections by n new ones.
func (c *connections) open(address string, n int) error {
	c.close()
	for *c = nil; len(*c) < n; {
		one, err := connect(address)
		if err != nil {
			return err
		}
		*c = append(*c, one)
	}
	return nil
}

// close closes all connections. No requests are pending.
func (c connections) close() {
	for _, one := range c {
		_ = one.conn.Close()
	}
}

// post submits proofs once.
func (c *connection) post(media string, body []byte) ([]byte, error) {
	c.request = fmt.Appendf(c.request[:0],
		"POST /v1/proofs HTTP/1.1\r\nHost: localhost\r\nContent-Type: %s\r\nContent-Length: %d\r\n\r\n",
		media, len(body))
	c.request = append(c.request, body...)
	if _, err := c.conn.Write(c.request); err != nil {
		return nil, err
	}

	res, err := http.ReadResponse(c.answers, nil)
	if err != nil {
		return nil, err
	}

	answer, err := io.ReadAll(res.Body)
	if err := errors.Join(err, res.Body.Close()); err != nil {
		return nil, err
	}
	if res.StatusCode == http.StatusOK {
		return answer, nil
	}
	return nil, fmt.Errorf("%s: %.400s", res.Status, answer)
}
