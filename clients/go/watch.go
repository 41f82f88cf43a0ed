package ticketing

import (
	"context"
	"math/rand"
	"time"
)

// watchWait is the time for which a server keeps a watch on a key that does not change.
const watchWait = 30 * time.Second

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

// A poll asks for the holders of a key once their version is another one. No state has version 0.
type poll struct {
	key         string
	version     uint64
	deadline    time.Time
	isForTicket bool
}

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
	deadline, has := ctx.Deadline()
	if !has {
		deadline = time.Now().Add(tryTimeout)
	}
	listed, err := c.backend.holders(ctx, poll{key: key, deadline: deadline})
	return listed.holders, err
}

// Watch sends the current holders of a key, and then each change. Changes may be coalesced, but the newest state always
// arrives. It waits through failovers, outages and a busy server. The channel is closed when ctx ends, or after an
// update with an error that waiting does not fix, such as ErrForbidden. Cancel ctx when you stop receiving.
func (c *Client) Watch(ctx context.Context, key string) <-chan HoldersUpdate {
	return stream(ctx, c.backend, key, func(holders []Holder, err error) (HoldersUpdate, bool) {
		return HoldersUpdate{holders, err}, true
	})
}

// stream sends an update for each state of a key, and for the error at the end, unless convert reports that it is no news.
func stream[Update any](
	ctx context.Context, backend backend, key string, convert func([]Holder, error) (update Update, isNews bool),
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
			err = followHolders(ctx, backend, poll{key: key}, func(holders []Holder) { send(holders, nil) })
		}
		send(nil, err)
	}()
	return updates
}

// followHolders calls changed with each state of a key, until ctx ends or an error lasts. A ticket's watch is optional,
// so any refusal ends it.
func followHolders(ctx context.Context, backend backend, p poll, changed func([]Holder)) error {
	p.deadline = time.Now().Add(longestWait)
	for refusals := 0; ; {
		listed, err := backend.holders(ctx, p)
		switch {
		case isPassing(err) && !p.isForTicket:
			refusals++
			sleep(pause(refusals, rand.Float64()), ctx.Done(), nil)
		case err != nil:
			return err
		case listed.version != p.version:
			refusals, p.version = 0, listed.version
			changed(listed.holders)
		}
	}
}
