package ticketing

// This file lists and watches the holders of a key. A watch is a loop of long polls. Each poll names the version of the
// holders that the client last saw, and the server replies when that version has changed, or after watchWait. Versions
// are the same on every node, so a watch continues across a failover.

import (
	"context"
	"math/rand"
	"time"
)

const (
	// watchWait is the time for which a server keeps a poll on a key that does not change.
	watchWait = 30 * time.Second
	// contactTimeout is the time without a leader after which a watch has lost contact.
	contactTimeout = 2 * time.Second
)

// A Holder is one grant of a key, as others see it.
type Holder struct {
	Token uint64
	// Label is empty if the holder gave none.
	Label string
}

// A HoldersUpdate has the holders of a key in order of token, or the error that ends a watch.
type HoldersUpdate struct {
	Holders []Holder
	Err     error
}

// A poll asks for the holders of a key, as soon as their version differs from this one. No state has version 0, so that
// gets a reply at once.
type poll struct {
	key      string
	version  uint64
	deadline time.Time
	// isWatch is true for the polls of a watch, and false for a call of Holders. isForTicket is true if a ticket
	// watches its own key.
	isWatch, isForTicket bool
}

// A listing is the reply to a poll.
type listing struct {
	version uint64
	holders []Holder
}

// Holders returns the holders of a key in order of token. It is tried until the deadline of ctx, or for 5 s if that has
// none. The result may be outdated, so never conclude from it that you hold a lock.
func (c *Client) Holders(ctx context.Context, key string) ([]Holder, error) {
	if err := checkKey(key); err != nil {
		return nil, err
	}
	listed, err := c.backend.holders(ctx, poll{key: key, deadline: deadlineOf(ctx)})
	return listed.holders, err
}

// Watch sends the current holders of a key, and then each change. Changes may be coalesced, but the newest state always
// arrives. It waits through failovers, outages and a busy server. The channel is closed when ctx ends, or after an
// update with an error that waiting does not fix, such as ErrForbidden. Cancel ctx when you stop receiving.
func (c *Client) Watch(ctx context.Context, key string) <-chan HoldersUpdate {
	return stream(ctx, c, key, func(holders []Holder, err error) (HoldersUpdate, bool) {
		return HoldersUpdate{holders, err}, true
	})
}

// contactKey is the context key for the function that OnContact stores.
type contactKey struct{}

// OnContact returns a context for Watch and WatchLeader. The watch calls report with false when it loses contact with
// the leader, so that its last state may be outdated, and with true when it regains contact. It waits for report.
func OnContact(ctx context.Context, report func(hasContact bool)) context.Context {
	return context.WithValue(ctx, contactKey{}, report)
}

// stream runs a watch in a goroutine, and returns the channel for its updates. convert turns each state of the key, and
// the final error, into an update. The update is sent only if convert sets isNews, and ctx has not ended.
func stream[Update any](
	ctx context.Context, client *Client, key string, convert func([]Holder, error) (update Update, isNews bool),
) <-chan Update {
	updates := make(chan Update)
	send := func(holders []Holder, err error) {
		if update, isNews := convert(holders, err); isNews && contextError(ctx) == nil {
			select {
			case updates <- update:
			case <-ctx.Done():
			}
		}
	}
	go func() {
		defer close(updates)
		err := checkKey(key)
		if err == nil {
			err = client.followHolders(ctx, poll{key: key}, func(holders []Holder) { send(holders, nil) })
		}
		send(nil, err)
	}()
	return updates
}

// followHolders polls a key, and calls changed with each new state. It returns when ctx ends, or at an error that
// waiting does not fix. A ticket's watch is optional, so any refusal ends it.
func (c *Client) followHolders(ctx context.Context, p poll, changed func([]Holder)) error {
	p.deadline, p.isWatch = time.Now().Add(longestWait), true
	// version is the last one that was passed to changed. It differs from p.version after a loss of contact.
	for refusals, version, hadContact := 0, uint64(0), true; ; {
		listed, err := c.backend.holders(ctx, p)
		// Report only a change: contact was lost just now, or a poll has succeeded after a loss.
		if hadContact && err == errNoContact || !hadContact && err == nil {
			hadContact = !hadContact
			c.reportContact(ctx, p.key, hadContact)
		}
		switch {
		case err == errNoContact:
			// Version 0 makes the next leader reply at once, which shows that contact is back.
			p.version = 0
		case isPassing(err) && !p.isForTicket:
			// The server is busy for the moment, so a user's watch backs off.
			refusals++
			sleep(pause(refusals, rand.Float64()), ctx.Done(), nil)
		case err != nil:
			return err
		default:
			// The poll succeeded. It may only have timed out, so pass the holders on only if their version is new.
			if refusals, p.version = 0, listed.version; version != listed.version {
				version = listed.version
				changed(listed.holders)
			}
		}
	}
}

// reportContact logs that a watch has lost or regained contact, and calls the function from OnContact if there is one.
func (c *Client) reportContact(ctx context.Context, key string, hasContact bool) {
	if hasContact {
		c.log.Warn("ticketing: a watch has regained contact", "key", key)
	} else {
		c.log.Warn("ticketing: a watch has lost contact, so its state may be outdated", "key", key)
	}
	if report, _ := ctx.Value(contactKey{}).(func(bool)); report != nil {
		report(hasContact)
	}
}
