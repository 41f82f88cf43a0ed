package ticketing

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
)

func TestAPrintedOrEncodedConfigHidesItsToken(t *testing.T) {
	token := []byte("s3cret")
	config := Config{Addresses: []string{"a:1"}, AuthToken: token, TokenFile: "shown"}
	type embedding struct {
		Config
		Name string
	}
	for _, value := range []any{config, &config, struct{ Locks Config }{config}, embedding{Config{AuthToken: token}, "shown"}} {
		check := func(output, secret, shown string) {
			if strings.Contains(output, secret) || strings.Contains(output, "s3cret") || !strings.Contains(output, shown) {
				t.Errorf("%T becomes %s", value, output)
			}
		}
		for _, verb := range []string{"%v", "%+v", "%#v", "%s", "%q", "%x", "%d"} {
			check(fmt.Sprintf(verb, value), strings.TrimPrefix(fmt.Sprintf(verb, token), "[]byte"), fmt.Sprintf(verb, "shown"))
		}
		// Structured loggers do this.
		encoded, err := json.Marshal(value)
		expectError(t, err, nil)
		check(string(encoded), base64.StdEncoding.EncodeToString(token), "shown")
	}
}

func TestALoadedTokenIsHiddenInAnUnexportedFieldToo(t *testing.T) {
	var token atomic.Value
	token.Store("s3cret")
	node := guarded(t, &token)
	file := writeFile(t, filepath.Join(t.TempDir(), "token"), "s3cret")
	for name, value := range map[string]string{"AUTH_TOKEN": "s3cret", "AUTH_TOKEN_FILE": file} {
		client := fromEnv(t, nil, map[string]string{"ADDRS": node.address, name: value})
		node.hold(client, options)
		config, _ := ConfigFromEnv()
		for _, verb := range []string{"%v", "%+v", "%#v", "%s", "%q", "%x", "%d"} {
			output := fmt.Sprintf(verb, struct{ config Config }{config})
			for _, secret := range []string{"s3cret", "115 51 99", "0x73, 0x33", "733363726574"} {
				expect(t, strings.Contains(output, secret), false)
			}
		}
		expectError(t, errorOf(New(Config{Addresses: config.Addresses, AuthToken: config.AuthToken})), ErrInvalidInput)
		// A program can still test, replace and clear the field.
		expect(t, len(config.AuthToken) > 0, true)
		for _, own := range []string{"own", ""} {
			config.AuthToken, config.TokenFile = []byte(own), ""
			checked, _ := config.checked()
			expect(t, string(checked.token()), own)
		}
	}
}

func TestJSONCanGiveATokenButNotTheHiddenOne(t *testing.T) {
	var config Config
	expectError(t, json.Unmarshal([]byte(`{"AuthToken": "czNjcmV0"}`), &config), nil)
	expect(t, string(config.AuthToken), "s3cret")
	encoded, _ := json.Marshal(config)
	expect(t, json.Unmarshal(encoded, &config) != nil, true)
}

// twoNodes returns a client of two nodes, whose requests both arrive at the one script. Nodes of a cluster announce the
// first as their leader.
func twoNodes(t *testing.T, isCluster bool) (*script, *Client) {
	t.Parallel()
	node, listening := &script{t: t, requests: make(chan received, 100)}, make(chan struct{})
	serve := func(conn net.Conn) {
		<-listening
		take := node.take(conn, 4)
		readRequests(conn, func(f frame) {
			if isCluster && f.key == helloKey {
				received{f, conn}.say('L', node.address)
			}
			take(f)
		})
	}
	node.address = listen(t, serve)
	close(listening)
	return node, newClient(t, Config{Addresses: []string{node.address, listen(t, serve)}})
}

func expectSingleServer(t *testing.T, err error, request received) {
	t.Helper()
	expectError(t, err, ErrInvalidInput)
	expect(t, IsDefinitive(err) && strings.Contains(err.Error(), request.conn.LocalAddr().String()+" is a single server"), true)
}

func TestASingleServerInAListIsRefusedAndGetsItsGrantBack(t *testing.T) {
	node, client := twoNodes(t, false)
	call := startAcquire(background, client, retrying)
	acquire := node.next('a')
	acquire.grant(7)
	expectSingleServer(t, await(t, call).err, acquire)
	withdrawal := node.next('w')
	expect(t, withdrawal.conn == acquire.conn && withdrawal.claim() == acquire.claim(), true)
	withdrawal.released()

	try := start(func() (any, error) {
		_, _, err := client.TryAcquire(background, "k", retrying)
		return nil, err
	})
	acquire = node.next('a')
	acquire.say('T', "k", acquire.owner())
	expectSingleServer(t, await(t, try).err, acquire)

	released := start(func() (ReleaseOutcome, error) { return client.Release(background, "k", 8) })
	node.next('R').say('R', "k", uint64(8))
	expect(t, await(t, released).value, Released)
}

func TestASingleServerAtLevel1IsRefusedToo(t *testing.T) {
	one, other := newServer(t, nil), newServer(t, nil)
	client := newClient(t, Config{Addresses: []string{one.address, other.address}})
	expectError(t, errorOf(client.Acquire(background, "k", options)), ErrInvalidInput)
	client.Close()
	expect(t, len(one.released)+len(other.released), 1)
}

func TestAClusterIsNoSingleServer(t *testing.T) {
	node, client := twoNodes(t, true)
	call := startAcquire(background, client, retrying)
	node.next('a').grant(7)
	expectError(t, await(t, call).err, nil)
}

func TestOneAddressAndTheDefaultListMayBeASingleServer(t *testing.T) {
	address := newServer(t, nil).address
	expectError(t, errorOf(newClient(t, Config{Addresses: []string{address, address}}).Acquire(background, "k", options)), nil)
	expect(t, needsCluster([]string{"127.0.0.1:5227", "127.0.0.1:5225", "127.0.0.1:5226"}), false)
	expect(t, needsCluster([]string{"127.0.0.1:5225", "127.0.0.1:5226"}), true)
}
