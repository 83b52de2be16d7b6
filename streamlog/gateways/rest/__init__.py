"""The parts that the gateways share which serve a REST API with the caller's own login.

- `application` checks a request's origin and login, reads its body, and logs refused logins.
- `logins` finds the client that has the caller's login.
- `router` finds the handler of a method and a path.
- `errors` defines the refusal that each gateway words in the form of its API.
"""
