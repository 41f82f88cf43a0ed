"""Stands in for CoreDNS: answers for the pods of headless services, from the real endpoint slices."""

import json
import socket
import struct
import subprocess
import threading

DOMAIN = "cluster.local"
HEADER = struct.Struct("!6H")
TYPE_A = b"\x00\x01"
ANSWER, NO_SUCH_NAME = 0x8580, 0x8583


class NameServer:
    """Serves from two threads until the process ends."""

    def __init__(self, address: str) -> None:
        self.slices: dict[str, dict[str, str]] = {}
        self.socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.socket.bind((address, 53))
        for task in (self.watch, self.serve):
            threading.Thread(target=task, daemon=True).start()

    def watch(self) -> None:
        command = ["kubectl", "get", "--raw", "/apis/discovery.k8s.io/v1/endpointslices?watch=true&resourceVersion=0"]
        while True:
            with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as events:
                for event in map(json.loads, events.stdout or []):
                    metadata = event["object"]["metadata"]
                    service = f"{metadata['labels']['kubernetes.io/service-name']}.{metadata['namespace']}"
                    endpoints = event["type"] != "DELETED" and event["object"].get("endpoints") or []
                    self.slices[metadata["uid"]] = {
                        f"{endpoint['hostname']}.{service}.svc.{DOMAIN}": endpoint["addresses"][0]
                        for endpoint in endpoints if endpoint["conditions"]["ready"] and "hostname" in endpoint
                    }

    def serve(self) -> None:
        while True:
            query, client = self.socket.recvfrom(512)
            self.socket.sendto(self.reply(query), client)

    def reply(self, query: bytes) -> bytes:
        labels, at = [], HEADER.size
        while length := query[at]:
            labels.append(query[at + 1:at + 1 + length].decode())
            at += 1 + length
        name, question = ".".join(labels), query[HEADER.size:at + 5]
        found = [names[name] for names in list(self.slices.values()) if name in names]
        # Each record points back to the question's name, and is valid for one second.
        records = [struct.pack("!3HIH", 0xC000 | HEADER.size, 1, 1, 1, 4) + socket.inet_aton(address)
                   for address in found if question[-4:-2] == TYPE_A]
        number = HEADER.unpack_from(query)[0]
        return HEADER.pack(number, ANSWER if found else NO_SUCH_NAME, 1, len(records), 0, 0) + question + b"".join(records)
