// A client for much data, in a program whose loop also serves short requests.

extension ClusterClient {
    /// Makes this client read only a limited amount in each turn of the loop, and parse long documents on another thread.
    /// Its answers may then overtake each other. Call it before the first request.
    package func useForBulk() { engine.isBulk = true }
}
