package machine

import (
	"sync"

	"github.com/siderolabs/talos/pkg/machinery/api/machine"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
)

// events broadcasts Talos events to current watchers. It keeps no history.
type events struct {
	mutex    sync.Mutex
	watchers map[chan *machine.Event]bool
}

// publish sends an event. actor is the ID of the request that caused it, if any.
func (e *events) publish(actor string, payload proto.Message) {
	value, err := proto.Marshal(payload)
	if err != nil {
		return
	}

	typeURL := "talos/runtime/" + string(payload.ProtoReflect().Descriptor().FullName())
	event := &machine.Event{ActorId: actor, Data: &anypb.Any{TypeUrl: typeURL, Value: value}}

	e.mutex.Lock()
	defer e.mutex.Unlock()

	for watcher := range e.watchers {
		select {
		case watcher <- event:
		default: // drop the event if the watcher's buffer is full
		}
	}
}

func (e *events) watch() (watcher chan *machine.Event, stop func()) {
	watcher = make(chan *machine.Event, 100)

	e.mutex.Lock()
	defer e.mutex.Unlock()

	if e.watchers == nil {
		e.watchers = map[chan *machine.Event]bool{}
	}

	e.watchers[watcher] = true

	return watcher, func() {
		e.mutex.Lock()
		defer e.mutex.Unlock()

		delete(e.watchers, watcher)
	}
}
